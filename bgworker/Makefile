# Makefile of the library idem_relay: the worker that publishes the outbox; and of its
# Kafka program, idem-kafka, which alone links librdkafka.  The Makefile of the extension calls this one.

MODULE_big = idem_relay
PGFILEDESC = "idem_relay - publishes the outbox of idem to Kafka"
OBJS = \
	commits.o \
	connection.o \
	crashes.o \
	producers.o \
	publish.o \
	relay.o \
	standby.o \
	status.o \
	stopped.o \
	worker.o \
	writeback.o \
	client/causes.o \
	client/config.o \
	client/partition.o \
	client/program.o \
	client/properties.o \
	client/requests.o \
	kafka/wire.o \
	outbox/convert.o \
	outbox/json.o \
	outbox/mark.o \
	outbox/outbox.o \
	outbox/parked.o \
	outbox/paused.o \
	outbox/topics.o \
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
EXTRA_CLEAN = idem-kafka $(PROGRAM_OBJS)

PG_CONFIG ?= pg_config
IDEM_VERSION := $(shell sed -n "s/^default_version = '\(.*\)'/\1/p" ../idem.control)

PG_CPPFLAGS = -isystem $(shell $(PG_CONFIG) --includedir-server) -isystem $(includedir_internal) -I. -I../src -DIDEM_VERSION='"$(IDEM_VERSION)"' $(patsubst -I%,-isystem %,$(shell pkg-config --cflags rdkafka))
PG_CPPFLAGS += -DBUILT_WITH_LIBRDKAFKA='"$(shell pkg-config --modversion rdkafka)"'
PG_CFLAGS = -Wall -Wextra

# A librdkafka beside the system's (PKG_CONFIG_PATH) is found at run time where it is now.
comma := ,
LIBRDKAFKA := $(shell pkg-config --libs rdkafka)
PROGRAM_LIBS = -pthread $(LIBRDKAFKA) $(patsubst -L%,-Wl$(comma)-rpath$(comma)%,$(filter -L%,$(LIBRDKAFKA)))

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

all: idem-kafka
idem-kafka: $(PROGRAM_OBJS) kafka/wire.o
	$(CC) $(CFLAGS) $^ $(PROGRAM_LIBS) $(LDFLAGS) $(LDFLAGS_EX) -o $@

.PHONY: install-program uninstall-program
install: install-program
install-program: idem-kafka installdirs
	$(INSTALL_PROGRAM) idem-kafka '$(DESTDIR)$(pkglibdir)/'
uninstall: uninstall-program
uninstall-program:
	rm -f '$(DESTDIR)$(pkglibdir)/idem-kafka'

$(OBJS) $(PROGRAM_OBJS): ../idem.control $(wildcard *.h */*.h ../src/compat.h ../src/idem_errors.h ../src/idem_member.h ../src/idem_shared.h ../src/idem_standby.h)

# debian/control.in asks for the same version.
LIBRDKAFKA_NEEDED = 2.0.2

.PHONY: check-librdkafka
$(OBJS) $(PROGRAM_OBJS): | check-librdkafka
check-librdkafka:
	@pkg-config --atleast-version=$(LIBRDKAFKA_NEEDED) rdkafka || { \
		echo "idem needs librdkafka $(LIBRDKAFKA_NEEDED) or later, with its headers;" \
			"pkg-config finds $$(pkg-config --modversion rdkafka 2>/dev/null || echo none)." \
			"Install it, or set PKG_CONFIG_PATH to the folder of its rdkafka.pc." >&2; \
		exit 1; }
