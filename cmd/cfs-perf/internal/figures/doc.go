// Package figures records a run of "cfs-perf peers", and generates the published tables from it.
//
// A record is a JSON file with the results of every round, and with the commit, the machine and the
// settings that produced them. A region is a part of a Markdown page between two markers:
//
//	<!-- figures: summary -->
//	<!-- end of figures -->
//
// Record.Update replaces the text of each region. The regions are "setup", "one-mount", "jobs",
// "summary", "ratios" and "disk". A page can show several records: the regions of one with the
// label L begin with "figures of L:" instead.
package figures
