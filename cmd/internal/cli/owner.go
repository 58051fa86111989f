package cli

import (
	"context"
	"os/exec"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// OwnerID returns the ID of a user or group that is given by number or by name.
func OwnerID(ctx context.Context, kind cfs.OwnerKind, text string) (uint32, error) {
	number := text
	if strings.Trim(text, "0123456789") != "" {
		number = lookUpOwner(ctx, kind, text)
	}
	id, err := strconv.ParseUint(number, 10, 32)
	if err != nil || uint32(id) == cfs.DefaultOwner {
		return 0, Usage("--"+kind.String(), "%q is neither a %s of this machine nor a number below %d", text, kind, cfs.DefaultOwner)
	}
	return uint32(id), nil
}

// Getent returns an entry of a system database, or "". A static binary needs getent(1) for LDAP.
func Getent(ctx context.Context, database, key string) string {
	out, _ := exec.CommandContext(ctx, "getent", "--", database, key).Output()
	return string(out)
}

// lookUpOwner returns the ID of a name, or "".
func lookUpOwner(ctx context.Context, kind cfs.OwnerKind, name string) string {
	database := "group"
	if kind == cfs.OwnerUser {
		database = "passwd"
	}
	if fields := strings.Split(Getent(ctx, database, name), ":"); len(fields) > 2 && fields[0] == name {
		return fields[2]
	}
	return ""
}

// QuotaCells returns the columns USED, QUOTA, INODES and INODE QUOTA. Zero is no limit.
func QuotaCells(usedBytes, quotaBytes, usedInodes, quotaInodes uint64) []any {
	cells := []any{units.Format(usedBytes), "-", usedInodes, "-"}
	if quotaBytes != 0 {
		cells[1] = units.Format(quotaBytes)
	}
	if quotaInodes != 0 {
		cells[3] = quotaInodes
	}
	return cells
}
