// Command vet runs the checks of `go vet` from source. `go vet` itself would first compile Kubernetes and woodpecker, for minutes.
package main

import (
	"golang.org/x/tools/go/analysis/multichecker"
	"golang.org/x/tools/go/analysis/suite/vet"
)

func main() { multichecker.Main(vet.Suite...) }
