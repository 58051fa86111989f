apiVersion: v2
name: claudefs
description: The CSI driver of ClaudeFS
version: 0.7.0
kubeVersion: ">=1.26.0-0"
