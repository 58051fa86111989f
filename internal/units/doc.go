// Package units parses and formats amounts for command lines, configuration files and output.
package units
