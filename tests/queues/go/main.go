// The Go programs of `cargo xtask queues`: `MODE ADDRESS ...`. Each ends at the latest when its standard input ends.
package main

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"time"
)

func main() {
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		check(err)
		os.Exit(0)
	}()
	mode, address, rest := os.Args[1], os.Args[2], os.Args[3:]
	number := func(at int) int { return must(strconv.Atoi(rest[at])) }
	millis := func(at int) time.Duration { return time.Duration(number(at)) * time.Millisecond }
	switch mode {
	case "work":
		for worker := range number(2) {
			go work(worker, address, rest[0], rest[1], millis(3), millis(4))
		}
		select {}
	case "slow":
		slowWorker(address, rest[0])
	case "member":
		member(address, rest[0], rest[1], millis(3))
	case "fill":
		fill(address, rest[0], number(1), number(2))
	case "drain":
		drain(address, rest[0], rest[1], number(2), number(3))
	case "flow-kafka":
		flow(newKafkaQueue(address, rest[0]), number(1), number(2), number(3), millis(4))
	case "flow-rabbitmq":
		flow(newQuorumQueue(address, rest[0]), number(1), number(2), number(3), millis(4))
	default:
		check(fmt.Errorf("unknown mode %s", mode))
	}
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
