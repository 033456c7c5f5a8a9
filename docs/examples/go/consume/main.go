// Consume prints the topic "orders" as a member of the group "shipping". The group handles each order at least once.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/segmentio/kafka-go"
)

func main() {
	servers := os.Getenv("BOOTSTRAP_SERVERS")
	if servers == "" {
		servers = "127.0.0.1:9092"
	}
	if err := run(strings.Split(servers, ",")); err != nil {
		log.Fatal(err)
	}
}

func run(servers []string) error {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()

	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: servers,
		GroupID: "shipping",
		Topic:   "orders",
		// This applies to partitions in which the group has committed nothing yet.
		StartOffset: kafka.FirstOffset,
		// The reader commits marked records at this interval, before it gives up a partition, and when it closes.
		CommitInterval: time.Second,
		// Closing the reader waits for its current fetch, which can take ten seconds by default.
		MaxWait: time.Second,
		// The reader reconnects and rejoins the group by itself. It reports that, and failed commits, only here.
		ErrorLogger: log.Default(),
	})
	defer reader.Close()

	for {
		// ReadMessage would mark the record before the program has handled it. FetchMessage does not.
		order, err := reader.FetchMessage(ctx)
		if errors.Is(err, context.Canceled) {
			return nil
		}
		if err != nil {
			return err
		}
		fmt.Printf("%s:%s\n", order.Key, order.Value)
		// This marks the record for the next commit. It has its own context, so that Ctrl-C does not cancel it.
		if err := reader.CommitMessages(context.Background(), order); err != nil {
			return err
		}
	}
}
