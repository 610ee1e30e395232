package client

import (
	"errors"
	"fmt"
	"time"
)

var (
	// ErrLoginNeeded matches an [*Error] after which the person must log in again, with the error's ACRValues and
	// MaxAge if they are set (RFC 9470).
	ErrLoginNeeded = errors.New("exequatur: the person must log in")

	// ErrUnavailable matches an [*Error] of a region that cannot answer now. Try again later, after the error's
	// RetryAfter if it is set.
	ErrUnavailable = errors.New("exequatur: the region is unavailable")
)

// An Error says why there is no token. It contains no token and no secret.
//
// If it matches neither [ErrLoginNeeded] nor [ErrUnavailable], repeating the request does not help: the person is
// blocked (the ID subject_blocked), or the configuration is wrong.
type Error struct {
	// ID is the region's reason, which `exequatur help ID` explains. It is empty if no region gave one.
	ID string
	// StatusCode is that of the region's answer, or 0 if there was none.
	StatusCode int
	// RetryAfter is the wait that an unavailable region has asked for, or nil.
	RetryAfter *time.Duration
	// ACRValues is the value of acr_values for the next login, or empty.
	ACRValues string
	// MaxAge is the value of max_age for the next login, or nil. Zero demands a new login.
	MaxAge *time.Duration

	message string
	kind    error // ErrLoginNeeded, ErrUnavailable or nil
	cause   error
}

// Error returns what failed, and the next step.
func (e *Error) Error() string { return "exequatur: " + e.message }

// Is reports whether target is the one of [ErrLoginNeeded] and [ErrUnavailable] that describes e.
func (e *Error) Is(target error) bool { return e.kind != nil && target == e.kind }

// Unwrap returns the error of the network or of a key, if that is the cause.
func (e *Error) Unwrap() error { return e.cause }

func errorf(kind error, format string, arguments ...any) *Error {
	err := fmt.Errorf(format, arguments...)
	return &Error{message: err.Error(), kind: kind, cause: errors.Unwrap(err)}
}

// details returns the *Error in err, or an empty one.
func details(err error) *Error {
	var found *Error
	if errors.As(err, &found) {
		return found
	}
	return &Error{}
}
