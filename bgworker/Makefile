# Makefile of the library idem_relay: the worker that publishes the outbox.
# The Makefile of the extension calls this one, which alone links librdkafka.

MODULE_big = idem_relay
PGFILEDESC = "idem_relay - publishes the outbox of idem to Kafka"
OBJS = \
	commits.o \
	connection.o \
	crashes.o \
	producers.o \
	publish.o \
	relay.o \
	status.o \
	stopped.o \
	worker.o \
	writeback.o \
	kafka/causes.o \
	kafka/config.o \
	kafka/events.o \
	kafka/flush.o \
	kafka/kafka.o \
	kafka/metadata.o \
	kafka/threads.o \
	kafka/token.o \
	outbox/convert.o \
	outbox/json.o \
	outbox/mark.o \
	outbox/outbox.o \
	outbox/parked.o \
	outbox/paused.o \
	outbox/topics.o \
	rules/backlog.o \
	rules/errors.o \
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

PG_CONFIG ?= pg_config

PG_CPPFLAGS = -isystem $(shell $(PG_CONFIG) --includedir-server) -isystem $(includedir_internal) -I. -I../src $(patsubst -I%,-isystem %,$(shell pkg-config --cflags rdkafka))
PG_CFLAGS = -Wall -Wextra

# A librdkafka beside the system's (PKG_CONFIG_PATH) is found at run time where it is now.
comma := ,
LIBRDKAFKA := $(shell pkg-config --libs rdkafka)
SHLIB_LINK = $(LIBRDKAFKA) $(patsubst -L%,-Wl$(comma)-rpath$(comma)%,$(filter -L%,$(LIBRDKAFKA)))

ifdef IDEM_TEST
PG_CPPFLAGS += -DIDEM_TEST
endif

override with_llvm = no

PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)

# PGXS passes on the options of the server's compiler, which may be gcc.
ifneq ($(findstring clang,$(shell $(CC) --version)),)
override CFLAGS += -Wno-unknown-warning-option -Wno-ignored-optimization-argument
endif

$(OBJS): $(wildcard *.h */*.h ../src/compat.h ../src/idem_errors.h ../src/idem_member.h ../src/idem_shared.h)

# debian/control.in asks for the same version.
LIBRDKAFKA_NEEDED = 2.0.2

.PHONY: check-librdkafka
$(OBJS): | check-librdkafka
check-librdkafka:
	@pkg-config --atleast-version=$(LIBRDKAFKA_NEEDED) rdkafka || { \
		echo "idem needs librdkafka $(LIBRDKAFKA_NEEDED) or later, with its headers;" \
			"pkg-config finds $$(pkg-config --modversion rdkafka 2>/dev/null || echo none)." \
			"Install it, or set PKG_CONFIG_PATH to the folder of its rdkafka.pc." >&2; \
		exit 1; }
