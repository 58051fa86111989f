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
	err := New(Config{LargeBufferBytes: size}).pump(t.Context(), io.LimitReader(rand.NewChaCha8([32]byte{}), size), size, newHasher(checksum.Default), func(p []byte, off uint64) error {
		consumed = off + uint64(len(p))
		return nil
	})
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || consumed != size || allocated > 3*largeBufferBytes {
		t.Errorf("allocated %d bytes for a stream of %d: %v", allocated, consumed, err)
	}
}

func TestLargeBuffersAreLimited(t *testing.T) {
	pool := &New(Config{LargeBufferBytes: largeBufferBytes}).buffers
	first, second := pool.get(1<<30), pool.get(1<<30)
	pool.put(first)
	if third := pool.get(1 << 30); len(*first) != largeBufferBytes || len(*second) != smallBufferBytes || len(*third) != largeBufferBytes {
		t.Errorf("the buffers have %d, %d and %d bytes", len(*first), len(*second), len(*third))
	}
}
