# examples/Makefile: builds examples/broker, which needs librdkafka alone.
# The other examples are scripts.

CFLAGS ?= -O2 -g
override CFLAGS += -std=gnu2x -D_GNU_SOURCE -Wall -Wextra
PKG_CONFIG ?= pkg-config

# A library beside the system's (PKG_CONFIG_PATH) is found at run time where it is now.
RPATH = -Wl,-rpath,$$($(PKG_CONFIG) --variable=libdir rdkafka)

broker: broker.c
	$(CC) $(CPPFLAGS) $(CFLAGS) $$($(PKG_CONFIG) --cflags rdkafka) $(LDFLAGS) -o $@ $< $$($(PKG_CONFIG) --libs rdkafka) $(RPATH)

.PHONY: clean
clean:
	rm -f broker
