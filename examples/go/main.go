// Writes the lines of standard input to a topic, each exactly once, and reads them back as a member of a group.
//
//	./generate.sh
//	seq 1000 | go run . -topic greetings produce
//	go run . -topic greetings -group readers consume
//
// With -nodes A,B,C it continues on the next node when one fails. A secured cluster needs -user, -password-file and -ca.
package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	dlog "distributedlog.dev/go/distributedlog/v1"
)

const (
	// Lines and bytes in a message, which may have 4 MiB.
	linesPerMessage = 100
	bytesPerMessage = 1 << 20
	// Messages that may wait for their acknowledgement.
	window = 50
	// A larger record arrives without its content, and is reported on standard error.
	maxMessageBytes = 4 << 20
)

func main() {
	nodes := flag.String("nodes", "127.0.0.1:9640", "gRPC addresses, separated by commas")
	topic := flag.String("topic", "lines", "the topic")
	group := flag.String("group", "lines", "the group of readers")
	count := flag.Int("count", 0, "end after so many records")
	user := flag.String("user", "", "the user")
	passwordFile := flag.String("password-file", "", "file with the password of the user")
	ca := flag.String("ca", "", "CA certificate file, for nodes that use TLS")
	flag.Parse()
	options, err := access(*user, *passwordFile, *ca)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	c := &cluster{nodes: strings.Split(*nodes, ","), options: options}
	switch flag.Arg(0) {
	case "produce":
		lines := bufio.NewScanner(os.Stdin)
		lines.Buffer(nil, 1<<20)
		w := &writer{topic: *topic, messages: messages(lines)}
		err = c.onAnyNode(w.produce)
		if err == nil {
			// Of a line that is too long, for example.
			err = lines.Err()
		}
		fmt.Fprintf(os.Stderr, "%d written, %d refused\n", w.written, w.refused)
	case "consume":
		r := &reader{topic: *topic, group: *group, count: *count}
		err = c.onAnyNode(r.consume)
	default:
		err = errors.New("say produce or consume")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// access makes the options for connections: with or without TLS and a login.
func access(user, passwordFile, ca string) ([]grpc.DialOption, error) {
	transport := insecure.NewCredentials()
	if ca != "" {
		var err error
		if transport, err = credentials.NewClientTLSFromFile(ca, ""); err != nil {
			return nil, err
		}
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)),
		// Notices a node that has fallen silent.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
	}
	if user != "" {
		password, err := os.ReadFile(passwordFile)
		if err != nil {
			return nil, err
		}
		options = append(options, grpc.WithPerRPCCredentials(login(user+":"+strings.TrimRight(string(password), "\n"))))
	}
	return options, nil
}

// login is USER:PASSWORD, which each call shows.
type login string

func (l login) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Basic " + base64.StdEncoding.EncodeToString([]byte(l))}, nil
}

// RequireTransportSecurity allows logins without TLS, which nodes accept only from their own machine.
func (login) RequireTransportSecurity() bool {
	return false
}

type cluster struct {
	nodes   []string
	options []grpc.DialOption
}

// onAnyNode goes on with the next node for as long as work fails for a reason that will pass.
func (c *cluster) onAnyNode(work func(context.Context, *grpc.ClientConn) error) error {
	for at := 0; ; at++ {
		node := c.nodes[at%len(c.nodes)]
		conn, err := grpc.NewClient(node, c.options...)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(context.Background())
		err = work(ctx, conn)
		cancel()
		conn.Close()
		if code := status.Code(err); code != codes.Unavailable && code != codes.Canceled && !errors.Is(err, io.EOF) {
			return err
		}
		fmt.Fprintf(os.Stderr, "%s: %v; continuing on the next node\n", node, err)
		time.Sleep(200 * time.Millisecond)
	}
}

type writer struct {
	topic string
	token []byte
	// Comes from the input, and is closed at its end.
	messages <-chan *dlog.ProduceStreamRequest
	// Not acknowledged.
	waiting          []*dlog.ProduceStreamRequest
	written, refused int
}

func (w *writer) produce(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := dlog.NewProducerServiceClient(conn).ProduceStream(ctx)
	if err != nil {
		return err
	}
	start := &dlog.ProduceStreamStart{Topic: w.topic, ResumeToken: w.token}
	// What Send fails with, Recv knows.
	_ = stream.Send(&dlog.ProduceStreamRequest{Request: &dlog.ProduceStreamRequest_Start{Start: start}})
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	w.token = first.ResumeToken
	// The server knows which of the repeated messages were written.
	for _, message := range w.waiting {
		_ = stream.Send(message)
	}
	answers, failure := receive(ctx, stream)
	for messages := w.messages; messages != nil || len(w.waiting) > 0; {
		from := messages
		if len(w.waiting) >= window {
			from = nil
		}
		select {
		case message, isOpen := <-from:
			if !isOpen {
				messages = nil
				break
			}
			w.waiting = append(w.waiting, message)
			_ = stream.Send(message)
		case answer := <-answers:
			w.acknowledge(answer)
		case err := <-failure:
			return err
		}
	}
	return stream.CloseSend()
}

// receive reads answers while the writer waits for input, and notices a node that fails.
func receive(ctx context.Context, stream dlog.ProducerService_ProduceStreamClient) (<-chan *dlog.ProduceStreamResponse, <-chan error) {
	answers := make(chan *dlog.ProduceStreamResponse)
	failure := make(chan error, 1)
	go func() {
		for {
			answer, err := stream.Recv()
			if err != nil {
				failure <- err
				return
			}
			select {
			case answers <- answer:
			case <-ctx.Done():
				return
			}
		}
	}()
	return answers, failure
}

func (w *writer) acknowledge(answer *dlog.ProduceStreamResponse) {
	w.token = answer.ResumeToken
	w.waiting = w.waiting[len(answer.Acknowledgements):]
	for _, acknowledgement := range answer.Acknowledgements {
		for _, result := range acknowledgement.Results {
			if result.Error != nil {
				fmt.Fprintln(os.Stderr, "refused:", result.Error.Message)
				w.refused++
			} else {
				w.written++
			}
		}
	}
}

// messages puts lines into messages.
func messages(lines *bufio.Scanner) <-chan *dlog.ProduceStreamRequest {
	messages := make(chan *dlog.ProduceStreamRequest)
	go func() {
		defer close(messages)
		for {
			var records []*dlog.OutgoingRecord
			for size := 0; len(records) < linesPerMessage && size < bytesPerMessage && lines.Scan(); {
				records = append(records, &dlog.OutgoingRecord{Value: []byte(lines.Text())})
				size += len(lines.Bytes())
			}
			if len(records) == 0 {
				return
			}
			message := &dlog.ProduceStreamRecords{Records: records}
			messages <- &dlog.ProduceStreamRequest{Request: &dlog.ProduceStreamRequest_Records{Records: message}}
		}
	}()
	return messages
}

type reader struct {
	topic, group string
	// Goes on at the next node.
	member         string
	count, printed int
}

func (r *reader) consume(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := dlog.NewConsumerServiceClient(conn).Subscribe(ctx)
	if err != nil {
		return err
	}
	start := &dlog.SubscribeStart{
		Topics:          []string{r.topic},
		Group:           r.group,
		MemberId:        r.member,
		From:            &dlog.Position{At: &dlog.Position_Edge{Edge: dlog.Edge_EDGE_BEGINNING}},
		MaxMessageBytes: maxMessageBytes,
	}
	_ = stream.Send(&dlog.SubscribeRequest{Request: &dlog.SubscribeRequest_Start{Start: start}})
	for {
		answer, err := stream.Recv()
		if err != nil {
			return err
		}
		switch answer := answer.Response.(type) {
		case *dlog.SubscribeResponse_Records:
			records := answer.Records
			for _, record := range records.Records {
				if oversized := record.Oversized; oversized != nil {
					fmt.Fprintf(os.Stderr, "skipped %d/%d: it needs a message limit of %d bytes\n",
						records.Partition, record.Offset, oversized.RequiredMessageBytes)
					continue
				}
				fmt.Printf("%d\t%d\t%s\n", records.Partition, record.Offset, record.Value)
			}
			r.printed += len(records.Records)
			done := &dlog.PartitionOffset{Topic: records.Topic, Partition: records.Partition, Offset: records.NextOffset}
			commit := &dlog.CommitOffsets{Offsets: []*dlog.PartitionOffset{done}}
			_ = stream.Send(&dlog.SubscribeRequest{Request: &dlog.SubscribeRequest_Commit{Commit: commit}})
		case *dlog.SubscribeResponse_Assignment:
			r.member = answer.Assignment.MemberId
		case *dlog.SubscribeResponse_Revocation:
			// Everything that came is printed, and its commit is on the way: others may go on.
			_ = stream.Send(&dlog.SubscribeRequest{Request: &dlog.SubscribeRequest_Release{Release: &dlog.ReleasePartitions{}}})
		case *dlog.SubscribeResponse_Committed:
			if r.count > 0 && r.printed >= r.count {
				return nil
			}
		}
	}
}
