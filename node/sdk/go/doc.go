// Package sdk is the root of Exequatur's libraries for Go, and has no code of its own.
//
// Services verify a region's tokens with [exequatur.example/sdk/verify], and applications get tokens with
// [exequatur.example/sdk/client]. The interceptors for gRPC are in the module exequatur.example/sdk/grpcverify, so
// that other programs do not depend on gRPC.
package sdk
