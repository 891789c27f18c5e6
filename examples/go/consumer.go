package main

import (
	"context"
	"log"
	"time"

	"github.com/segmentio/kafka-go"
	"golang.org/x/sync/errgroup"

	"shop/internal/idem"
)

// consume gives the inbox the messages of a topic and its requeued letters, until ctx is done or
// the deployment needs a repair.
func consume(ctx context.Context, brokers []string, topic string, inbox *idem.Inbox) error {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers:               brokers,
		Topic:                 topic,
		GroupID:               inbox.Consumer,
		StartOffset:           kafka.FirstOffset,
		WatchPartitionChanges: true,
		MaxWait:               time.Second,
		ErrorLogger:           log.Default(),
	})
	defer func() {
		if err := reader.Close(); err != nil {
			log.Printf("leaving the group: %v", err)
		}
	}()

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return applyMessages(ctx, reader, inbox) })
	group.Go(func() error { return applyRequeued(ctx, inbox) })
	return group.Wait()
}

func applyMessages(ctx context.Context, reader *kafka.Reader, inbox *idem.Inbox) error {
	for {
		// Not ReadMessage, which commits the offset before the message is applied.
		record, err := reader.FetchMessage(ctx)
		if err != nil {
			if err := idem.Sleep(ctx, time.Second); err != nil {
				return err
			}
			log.Printf("fetching a message: %v; trying again", err)
			continue
		}
		// Never go on after an error: the next offset that is committed would cover this message too.
		if err := inbox.Handle(ctx, messageOf(record)); err != nil {
			return err
		}
		if err := reader.CommitMessages(ctx, record); err != nil {
			log.Printf("committing an offset: %v; its message may come again", err)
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

func messageOf(record kafka.Message) idem.Message {
	message := idem.Message{
		Topic:     record.Topic,
		Partition: record.Partition,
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
