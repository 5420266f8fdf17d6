// A worker with default settings. tests/clients/src/queues/slow/pool.rs describes its jobs and lines.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func slowWorker(bootstrap, group string) {
	client := connect(bootstrap, kgo.ShareGroup(group), kgo.ConsumeTopics(group))
	for {
		for _, record := range client.PollFetches(context.Background()).Records() {
			job := string(record.Value)
			fmt.Println("start", job, time.Now().UnixMilli())
			ms := must(strconv.Atoi(strings.Fields(job)[1]))
			if ms == 0 {
				os.Exit(9)
			}
			time.Sleep(time.Duration(ms) * time.Millisecond)
			fmt.Println("done", job, time.Now().UnixMilli())
		}
	}
}
