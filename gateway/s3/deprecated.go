package s3

// DefaultMaxRequests was the default of Config.MaxRequests.
//
// Deprecated: By default only Config.MemoryBytes limits the requests in flight.
const DefaultMaxRequests = 256
