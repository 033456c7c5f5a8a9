// Produce sends each line of its input, such as "ann:tea", to the topic "orders". The text before the colon is the key.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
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
	var orders []kafka.Message
	input := bufio.NewScanner(os.Stdin)
	for input.Scan() {
		customer, item, _ := strings.Cut(input.Text(), ":")
		orders = append(orders, kafka.Message{Key: []byte(customer), Value: []byte(item)})
	}
	if err := input.Err(); err != nil {
		return err
	}

	writer := &kafka.Writer{
		Addr:  kafka.TCP(servers...),
		Topic: "orders",
		// By default, the writer waits for no acknowledgement, and so does not notice a lost record.
		RequiredAcks: kafka.RequireAll,
		// This puts a key into the same partition as Java's client and Highwater's own do.
		Balancer: kafka.Murmur2Balancer{},
		// By default, a batch that is not full waits for a second.
		BatchTimeout: 10 * time.Millisecond,
	}
	defer writer.Close()

	// The call waits for the acknowledgements, so give it many records at once. The writer retries by itself.
	// It is not idempotent, so a retry can store a record twice.
	err := writer.WriteMessages(context.Background(), orders...)
	var failures kafka.WriteErrors
	if errors.As(err, &failures) {
		for index, failure := range failures {
			if failure != nil {
				log.Printf("the order of %s failed: %v", orders[index].Key, failure)
			}
		}
		return fmt.Errorf("orders without an acknowledgement: %d", failures.Count())
	}
	if err != nil {
		return err
	}
	fmt.Println("all orders are stored")
	return nil
}
