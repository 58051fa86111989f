// Package smb tests the Samba module in a real smbd.
package smb
