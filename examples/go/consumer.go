package main

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"shop/internal/idem"
)

// consume gives the inbox the messages of a topic and its requeued letters, until ctx is done or
// the deployment needs a repair.
func consume(ctx context.Context, brokers []string, topic string, inbox *idem.Inbox) error {
	if err := inbox.WaitWhileCopy(ctx); err != nil {
		return err
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumeTopics(topic),
		kgo.ConsumerGroup(inbox.Consumer),
		kgo.DisableAutoCommit(), // also at a rebalance and in Close
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.Balancers(kgo.RangeBalancer()),
		kgo.MetadataMaxAge(5*time.Second), // how soon a new partition is found
		kgo.KeepRetryableFetchErrors(),    // or a missing topic would not be logged
		kgo.WithLogger(kgo.BasicLogger(log.Writer(), kgo.LogLevelWarn, nil)),
	)
	if err != nil {
		return err
	}
	defer client.Close()

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return applyMessages(ctx, client, inbox) })
	group.Go(func() error { return applyRequeued(ctx, inbox) })
	return group.Wait()
}

func applyMessages(ctx context.Context, client *kgo.Client, inbox *idem.Inbox) error {
	for {
		// A rebalance takes back only the records that are not polled yet, so poll one at a time.
		fetches := client.PollRecords(ctx, 1)
		for _, record := range fetches.Records() {
			// Never go on after an error: the next offset that is committed would cover this message too.
			if err := inbox.Handle(ctx, messageOf(record)); err != nil {
				return err
			}
			if err := client.CommitRecords(ctx, record); err != nil {
				log.Printf("committing an offset: %v; its message may come again", err)
			}
		}
		for _, failure := range fetches.Errors() {
			// A topic that was deleted and created again has a new id.
			if errors.Is(failure.Err, kerr.UnknownTopicID) || errors.Is(failure.Err, kerr.InconsistentTopicID) {
				client.PurgeTopicsFromClient(failure.Topic)
				client.AddConsumeTopics(failure.Topic)
			}
		}
		if fetches.Empty() {
			if err := idem.Sleep(ctx, time.Second); err != nil {
				return err
			}
		}
		if err := fetches.Err(); err != nil {
			log.Printf("fetching messages: %v", err)
		}
	}
}

func applyRequeued(ctx context.Context, inbox *idem.Inbox) error {
	for {
		if err := inbox.HandleRequeued(ctx); err != nil {
			return err
		}
		if err := idem.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

func messageOf(record *kgo.Record) idem.Message {
	message := idem.Message{
		Topic:     record.Topic,
		Partition: int(record.Partition),
		Offset:    record.Offset,
		Key:       record.Key,
		Value:     record.Value,
	}
	for _, header := range record.Headers {
		message.Headers = append(message.Headers, []byte(header.Key), header.Value)
	}
	message.EventID = message.Header("ce_id")
	return message
}
