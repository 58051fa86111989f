// Package faults tests clusters under crashes, partitions, corruption and full devices.
package faults
