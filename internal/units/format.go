package units

import "fmt"

// Format returns a byte count rounded for display, such as "512 B" or "1.5 GiB". Use
// [Bytes.String] for an exact value.
func Format[N ~int | ~int64 | ~uint32 | ~uint64](bytes N) string {
	const prefixes = "KMGTPE"
	if bytes < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}
	v, i := float64(bytes)/1024, 0
	for v >= 1023.95 && i < len(prefixes)-1 { // 1023.95 would print as 1024.0
		v, i = v/1024, i+1
	}
	return fmt.Sprintf("%.1f %ciB", v, prefixes[i])
}
