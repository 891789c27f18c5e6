# What the builds of both hosts share.  RELAY_TOP is the path to this folder.

RELAY_OBJS = \
	core/basics.o \
	core/connection.o \
	core/event.o \
	core/partitions.o \
	core/producers.o \
	core/publish.o \
	core/reading.o \
	core/relay.o \
	core/statements.o \
	core/status.o \
	core/stopped.o \
	core/topics.o \
	core/transaction.o \
	core/worker.o \
	core/writeback.o \
	kafka/client/causes.o \
	kafka/client/config.o \
	kafka/client/partition.o \
	kafka/client/program.o \
	kafka/client/properties.o \
	kafka/client/requests.o \
	kafka/protocol/wire.o \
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
	rules/topics.o \
	system/system.o

PROGRAM_OBJS = $(addprefix kafka/program/,conf.o events.o flush.o kafka.o main.o metadata.o token.o) rules/errors.o

IDEM_VERSION := $(shell sed -n "s/^default_version = '\(.*\)'/\1/p" $(RELAY_TOP)/../idem.control)
RELAY_CPPFLAGS := -I$(RELAY_TOP) -I$(RELAY_TOP)/../src -DIDEM_VERSION='"$(IDEM_VERSION)"' $(if $(IDEM_TEST),-DIDEM_TEST) \
	$(patsubst -I%,-isystem %,$(shell pkg-config --cflags rdkafka)) -DBUILT_WITH_LIBRDKAFKA='"$(shell pkg-config --modversion rdkafka)"'

# A library beside the system's (PKG_CONFIG_PATH) is found at run time where it is now.
comma := ,
libs_of = $(shell pkg-config --libs $(1)) $(patsubst -L%,-Wl$(comma)-rpath$(comma)%,$(shell pkg-config --libs-only-L $(1)))
PROGRAM_LIBS = -pthread $(call libs_of,rdkafka)

.PHONY: check-librdkafka
check-librdkafka:
	@$(RELAY_TOP)/check-librdkafka
