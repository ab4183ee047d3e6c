// Package goclients runs Go libraries that were written for etcd against Quorate. See README.md.
//
// The other files have the build tag `full`, because their dependencies take minutes to compile. tests/full vets and runs them.
package goclients
