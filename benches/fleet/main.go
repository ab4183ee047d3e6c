// Command fleet kills the leader under many clients, and prints one JSON record. benches/record runs it.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"log"
	"os"
	"strings"
)

var (
	system       = flag.String("system", "quorate", "quorate, etcd, or light for light workers on Quorate")
	serverBinary = flag.String("binary", "", "the server's binary")
	size         = flag.Int("clients", 30, "the number of workers, or of etcd clients")
	itemsEach    = flag.Int("items", 30, "the items of each worker, or the keys of each etcd client")
	rounds       = flag.Int("rounds", 3, "how often the leader is killed")
	isOpen       = flag.Bool("open", false, "give Quorate no secret, and so no logins and no TLS; light workers imply this")
	fleetOf      = flag.String("fleet-of", "", "internal: run clients of these endpoints")
	first        = flag.Int("first", 0, "internal: the number of the first of those clients")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	target := map[string]store{"quorate": quorateStore{}, "light": lightStore{}, "etcd": etcdStore{}}[*system]
	if target == nil || *serverBinary == "" || *size < 1 || *itemsEach < 0 || *rounds < 1 || flag.NArg() > 0 {
		return errors.New("usage: fleet -system quorate|light|etcd -binary PATH [-clients N] [-items N] [-rounds N] [-open]")
	}
	*isOpen = *isOpen || *system == "light"
	if *fleetOf != "" {
		return serveClients(target, strings.Split(*fleetOf, ","))
	}
	directory, err := os.MkdirTemp("", "quorate-fleet-")
	if err != nil {
		return err
	}
	result, err := measure(target, directory)
	if err != nil || result.Failed != "" {
		log.Print("the logs are in ", directory)
	} else {
		err = os.RemoveAll(directory)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}
