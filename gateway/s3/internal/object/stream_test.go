package object

import (
	"io"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
)

func TestUploadMemoryDoesNotGrowWithSize(t *testing.T) {
	const size = 64 << 20
	var before, after runtime.MemStats
	var consumed uint64
	runtime.ReadMemStats(&before)
	err := new(Store).pump(io.LimitReader(rand.NewChaCha8([32]byte{}), size), size, newHasher(checksum.Default), func(p []byte, off uint64) error {
		consumed = off + uint64(len(p))
		return nil
	})
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || consumed != size || allocated > 3*largeBufferBytes {
		t.Errorf("allocated %d bytes for a stream of %d: %v", allocated, consumed, err)
	}
}
