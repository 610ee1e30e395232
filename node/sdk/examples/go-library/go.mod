module example/go-library

go 1.27.0

require exequatur.example/sdk v0.4.0

require github.com/go-jose/go-jose/v4 v4.1.9 // indirect

// The library is in no registry. In a copy of this example, name the folder that has it.
replace exequatur.example/sdk => ../../go
