// Package goclients runs Go libraries that were written for etcd against Quorate. See README.md.
//
// The other files have the build tag `full`, because their dependencies take minutes to compile.
// The gate checks them with ./vet, and tests/full runs them.
package goclients
