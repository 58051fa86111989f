apiVersion: v2
name: claudefs
description: The CSI driver of ClaudeFS
version: 0.6.0
kubeVersion: ">=1.26.0-0"
