# Makefile of the library idem_relay: the worker that publishes the outbox; and of its
# Kafka program, idem-kafka, which alone links librdkafka.  The Makefile of the extension calls this one.

MODULE_big = idem_relay
SHLIB_EXPORTS = exports.txt
PGFILEDESC = "idem_relay - publishes the outbox of idem to Kafka"
RELAY_TOP = .
.DEFAULT_GOAL = all
include common.mk

HOST_OBJS = commits.o convert.o crashes.o json.o loop.o main.o mark.o missed_sweep.o outbox.o parked.o paused.o position.o process.o read.o settings.o slot.o standby.o
OBJS = $(RELAY_OBJS) $(HOST_OBJS:%=server/%)
EXTRA_CLEAN = idem-kafka $(PROGRAM_OBJS)

PG_CONFIG ?= pg_config

PG_CPPFLAGS = -isystem $(shell $(PG_CONFIG) --includedir-server) -isystem $(includedir_internal) $(RELAY_CPPFLAGS)
PG_CFLAGS = -std=gnu2x -Wall -Wextra

override with_llvm = no

# PGXS names the awk of the machine that built the server, which may be missing here.
override AWK = awk

PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)

# PGXS passes on the options of the server's compiler, which may be gcc.
ifneq ($(findstring clang,$(shell $(CC) --version)),)
override CFLAGS += -Wno-unknown-warning-option -Wno-ignored-optimization-argument
endif

all: idem-kafka
idem-kafka: $(PROGRAM_OBJS) kafka/protocol/wire.o system/system.o
	$(CC) $(CFLAGS) $^ $(PROGRAM_LIBS) $(LDFLAGS) $(LDFLAGS_EX) -o $@

.PHONY: install-program uninstall-program
install: install-program
install-program: idem-kafka installdirs
	$(INSTALL_PROGRAM) idem-kafka '$(DESTDIR)$(pkglibdir)/'
uninstall: uninstall-program
uninstall-program:
	rm -f '$(DESTDIR)$(pkglibdir)/idem-kafka'

$(OBJS) $(PROGRAM_OBJS): ../idem.control $(wildcard */*.h kafka/*/*.h ../src/common/*.h ../src/catalog/*.h ../src/failover/*.h)

$(OBJS) $(PROGRAM_OBJS): | check-librdkafka
