# examples/Makefile: builds examples/broker, which needs librdkafka alone.
# The other examples are scripts.

CFLAGS ?= -O2 -g
override CFLAGS += -std=gnu11 -D_GNU_SOURCE -Wall -Wextra
PKG_CONFIG ?= pkg-config

broker: broker.c
	$(CC) $(CPPFLAGS) $(CFLAGS) $$($(PKG_CONFIG) --cflags rdkafka) $(LDFLAGS) -o $@ $< $$($(PKG_CONFIG) --libs rdkafka)

.PHONY: clean
clean:
	rm -f broker
