// Calls services through xds:///NAME for test_libraries.py. Each line of input is a call, and each line of output its result.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	_ "google.golang.org/grpc/xds"
)

type call struct {
	Service string
	Method  string
	Headers map[string]string
	Seconds time.Duration
}

// text is a codec whose messages are plain strings.
type text struct{}

func (text) Name() string { return "text" }

func (text) Marshal(message any) ([]byte, error) { return []byte(message.(string)), nil }

func (text) Unmarshal(data []byte, message any) error {
	*message.(*string) = string(data)
	return nil
}

func main() {
	channels := map[string]*grpc.ClientConn{}
	input := json.NewDecoder(os.Stdin)
	output := json.NewEncoder(os.Stdout)

	for {
		var next call
		if input.Decode(&next) != nil {
			return
		}
		if channels[next.Service] == nil {
			channels[next.Service] = open(next.Service)
		}
		if err := output.Encode(next.send(channels[next.Service])); err != nil {
			log.Fatal(err)
		}
	}
}

func open(service string) *grpc.ClientConn {
	channel, err := grpc.NewClient("xds:///"+service, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	return channel
}

func (c call) send(channel *grpc.ClientConn) string {
	ctx, cancel := context.WithTimeout(context.Background(), c.Seconds*time.Second)
	defer cancel()
	ctx = metadata.NewOutgoingContext(ctx, metadata.New(c.Headers))

	var answer string
	if err := channel.Invoke(ctx, c.Method, "", &answer, grpc.ForceCodec(text{})); err != nil {
		return "error: " + err.Error()
	}
	return answer
}
