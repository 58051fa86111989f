package cfs

import "strconv"

// User identifies one of the users who share a client, so that a conflict costs only that user's
// changes. It grants no permission. The zero value is AnyUser.
type User uint32

// AnyUser stands for a caller whom the front end cannot name, and who may therefore be any user.
const AnyUser User = 0

// UserOf returns the User with a user ID. The invalid ID, 2^32-1, gives AnyUser.
func UserOf(uid uint32) User { return User(uid + 1) }

// MayBe reports whether u and other can be the same user.
func (u User) MayBe(other User) bool { return u == other || u == AnyUser || other == AnyUser }

// String returns the user ID in decimal, or "any".
func (u User) String() string {
	if u == AnyUser {
		return "any"
	}
	return strconv.FormatUint(uint64(u-1), 10)
}
