package main

import "path/filepath"

const systemRecoveryDir = "/var/lib/cfs-recovery"

// recoveryDir returns client.Config.RecoveryDir for the value of --recovery-dir.
func recoveryDir(flag string) string {
	switch logs, err := defaultLogDir(); {
	case flag == "off" || flag == "" && err != nil:
		return ""
	case flag != "":
		return flag
	case logs == systemLogDir: // Users' data must not be collected with the system's logs.
		return systemRecoveryDir
	default:
		return filepath.Join(logs, "recovery")
	}
}
