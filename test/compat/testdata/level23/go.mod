// This file keeps the recording out of the module's download.
module recording
