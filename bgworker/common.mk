# What the builds of both hosts share.  RELAY_TOP is the path to this folder.

RELAY_OBJS = \
	connection.o \
	event.o \
	producers.o \
	publish.o \
	reading.o \
	relay.o \
	status.o \
	stopped.o \
	topics.o \
	transaction.o \
	worker.o \
	writeback.o \
	client/causes.o \
	client/config.o \
	client/partition.o \
	client/program.o \
	client/properties.o \
	client/requests.o \
	kafka/wire.o \
	rules/backlog.o \
	rules/holds.o \
	rules/inflight.o \
	rules/keys.o \
	rules/linger.o \
	rules/marks.o \
	rules/metadata.o \
	rules/old.o \
	rules/oldest.o \
	rules/partitions.o \
	rules/positions.o \
	rules/probe.o \
	rules/reader.o \
	rules/reports.o \
	rules/rules.o \
	rules/stopped.o \
	rules/stream.o \
	rules/timers.o \
	rules/topics.o

PROGRAM_OBJS = kafka/conf.o kafka/events.o kafka/flush.o kafka/kafka.o kafka/main.o kafka/metadata.o kafka/token.o rules/errors.o

IDEM_VERSION := $(shell sed -n "s/^default_version = '\(.*\)'/\1/p" $(RELAY_TOP)/../idem.control)
RELAY_CPPFLAGS := -I$(RELAY_TOP) -I$(RELAY_TOP)/../src -DIDEM_VERSION='"$(IDEM_VERSION)"' $(if $(IDEM_TEST),-DIDEM_TEST) \
	$(patsubst -I%,-isystem %,$(shell pkg-config --cflags rdkafka)) -DBUILT_WITH_LIBRDKAFKA='"$(shell pkg-config --modversion rdkafka)"'

# A library beside the system's (PKG_CONFIG_PATH) is found at run time where it is now.
comma := ,
libs_of = $(shell pkg-config --libs $(1)) $(patsubst -L%,-Wl$(comma)-rpath$(comma)%,$(shell pkg-config --libs-only-L $(1)))
PROGRAM_LIBS = -pthread $(call libs_of,rdkafka)

# debian/control.in asks for the same version.
LIBRDKAFKA_NEEDED = 2.0.2

.PHONY: check-librdkafka
check-librdkafka:
	@pkg-config --atleast-version=$(LIBRDKAFKA_NEEDED) rdkafka || { \
		echo "idem needs librdkafka $(LIBRDKAFKA_NEEDED) or later, with its headers;" \
			"pkg-config finds $$(pkg-config --modversion rdkafka 2>/dev/null || echo none)." \
			"Install it, or set PKG_CONFIG_PATH to the folder of its rdkafka.pc." >&2; \
		exit 1; }
