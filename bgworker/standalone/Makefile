# Makefile of idem-relay and of its own copy of the Kafka program.  It needs libpq and librdkafka, and
# nothing of the server.  "make idem-relay" and "make install-idem-relay" at the top call it.

prefix = /usr/local
CFLAGS = -O2 -g

.PHONY: all install clean check-libpq
all: build/idem-relay build/idem-kafka

RELAY_TOP = ..
include ../common.mk

HOST_OBJS = batch.o check.o commits.o connect.o conninfo.o database.o log.o loop.o main.o mark.o options.o outbox.o primary.o \
	process.o read.o report.o retention.o settings.o silence.o standby.o values.o
ifdef IDEM_TEST
HOST_OBJS += test_points.o
endif

build/idem-relay: $(addprefix build/,$(RELAY_OBJS) $(HOST_OBJS:%=standalone/%))
	$(CC) $(CFLAGS) $^ $(call libs_of,libpq) $(LDFLAGS) -o $@

build/idem-kafka: $(addprefix build/,$(PROGRAM_OBJS) kafka/protocol/wire.o system/system.o)
	$(CC) $(CFLAGS) $^ $(PROGRAM_LIBS) $(LDFLAGS) -o $@

LIBPQ_CPPFLAGS := $(shell pkg-config --silence-errors --cflags libpq)
build/%.o: ../%.c ../../idem.control ../../src/common/idem_figures.h $(wildcard ../*/*.h ../kafka/*/*.h) | check-librdkafka check-libpq
	@mkdir -p $(@D)
	$(CC) -D_GNU_SOURCE $(RELAY_CPPFLAGS) $(LIBPQ_CPPFLAGS) $(CPPFLAGS) -fwrapv -fno-strict-aliasing \
		-std=gnu2x -Wall -Wextra -Wno-format-truncation -Wno-unknown-warning-option $(CFLAGS) $(COPT) -c $< -o $@

check-libpq:
	@pkg-config --atleast-version=14 libpq || { echo "idem-relay needs libpq 14 or later, with its headers (libpq-dev)." >&2; exit 1; }

# The relay looks for the Kafka program beside its own file.
install: all
	install -d '$(DESTDIR)$(prefix)/bin' '$(DESTDIR)$(prefix)/lib/idem'
	install build/idem-relay build/idem-kafka '$(DESTDIR)$(prefix)/lib/idem/'
	ln -sf ../lib/idem/idem-relay '$(DESTDIR)$(prefix)/bin/idem-relay'

clean:
	rm -rf build
