// The Go clients against a broker: `LIBRARY run BOOTSTRAP PREFIX` and `LIBRARY login BOOTSTRAP PREFIX`, LIBRARY being franz or
// sarama; `eos MODE ...`, franz-go's part of `cargo xtask eos`; and `franz steady ...`, its part of `cargo xtask security`.
// `LIBRARY follow BOOTSTRAP TOPIC` prints records; there LIBRARY may also be kafka-go.
package main

import (
	"fmt"
	"os"
)

func main() {
	if len(os.Args) == 10 && os.Args[1] == "eos" {
		if err := runEos(os.Args[2:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(exitCode(err))
		}
		return
	}
	if len(os.Args) == 8 && os.Args[2] == "steady" {
		if err := runSteady(os.Args[3:]); err != nil {
			fmt.Println("error", err)
		}
		return
	}
	if len(os.Args) == 5 && os.Args[1] == "kafka-go" {
		fmt.Println("error", followWithKafkaGo(os.Args[3], os.Args[4]))
		return
	}
	if len(os.Args) != 5 || (os.Args[2] != "run" && os.Args[2] != "login" && os.Args[2] != "follow") {
		fmt.Fprintln(os.Stderr, "usage: franz|sarama run|login|follow BOOTSTRAP PREFIX")
		os.Exit(2)
	}
	open := map[string]func(string) (adapter, error){"franz": newFranz, "sarama": newSarama}[os.Args[1]]
	client, err := open(os.Args[3])
	all := &scenario{client, os.Args[4], os.Getenv("COMPAT_AUTO_CREATE") == "1"}
	switch {
	case err != nil:
		line(os.Args[2], false, err.Error())
	case os.Args[2] == "follow":
		fmt.Println("error", follow(client, os.Args[4]))
	case os.Args[2] == "login":
		step("login", plain(all.login))
	default:
		all.run()
	}
}
