//go:build cgo

package main

// The loader in DuckDB's Go module registers every extension that the module ships. That includes
// the TPC-H and TPC-DS generators, whose licence restricts distribution. This file replaces the
// loader. It needs no build tag, so "go install" builds the same program as hack/build-query.sh.
//
// packaging/duckdb-notices.txt must cover each extension that is registered here.

/*
#cgo LDFLAGS: -Wl,--wrap=duckdb_register_static_extensions

#include <stdint.h>

typedef struct duckdb_extension_descriptor descriptor;
typedef int32_t describer(descriptor *);

int32_t duckdb_register_static_extension(describer *);
describer duckdb_extension_core_functions_describe, duckdb_extension_icu_describe,
	duckdb_extension_json_describe, duckdb_extension_parquet_describe;

// The linker sends the bindings' call of the loader here. They ignore the result: if a registration
// fails, DuckDB reports that when a database is opened.
int32_t __wrap_duckdb_register_static_extensions(void) {
	duckdb_register_static_extension(duckdb_extension_core_functions_describe);
	duckdb_register_static_extension(duckdb_extension_icu_describe);
	duckdb_register_static_extension(duckdb_extension_json_describe);
	duckdb_register_static_extension(duckdb_extension_parquet_describe);
	return 0;
}

// The module's loader never runs, but it is still linked. These definitions resolve its references,
// so the linker takes nothing from the archives of the other extensions.
int32_t duckdb_extension_autocomplete_describe(descriptor *d) { return 1; }
int32_t duckdb_extension_httplib_describe(descriptor *d) { return 1; }
int32_t duckdb_extension_loadable_extensions_describe(descriptor *d) { return 1; }
int32_t duckdb_extension_tpcds_describe(descriptor *d) { return 1; }
int32_t duckdb_extension_tpch_describe(descriptor *d) { return 1; }
*/
import "C"
