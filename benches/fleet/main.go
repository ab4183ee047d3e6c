// Command fleet kills the leader under many real clients, and prints one JSON record. benches/record runs it.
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
	system  = flag.String("system", "quorate", "quorate or etcd")
	binary  = flag.String("binary", "", "the server's binary")
	size    = flag.Int("clients", 30, "the number of workers, or of etcd clients")
	rounds  = flag.Int("rounds", 3, "how often the leader is killed")
	fleetOf = flag.String("fleet-of", "", "internal: run the clients of these endpoints")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	target := map[string]store{"quorate": quorateStore{}, "etcd": etcdStore{}}[*system]
	if target == nil || *binary == "" || *size < 1 || *rounds < 1 || flag.NArg() > 0 {
		return errors.New("usage: fleet -system quorate|etcd -binary PATH [-clients N] [-rounds N]")
	}
	if *fleetOf != "" {
		return serveFleet(target, strings.Split(*fleetOf, ","))
	}
	directory, err := os.MkdirTemp("", "quorate-fleet-")
	if err != nil {
		return err
	}
	result, err := measure(target, directory)
	if err != nil {
		log.Print("the logs are in ", directory)
		return err
	}
	return errors.Join(json.NewEncoder(os.Stdout).Encode(result), os.RemoveAll(directory))
}
