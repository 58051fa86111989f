// Package upgrade tests upgrades of clusters that released binaries created.
package upgrade
