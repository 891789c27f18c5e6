# Makefile of the simulators, BUILD/records-simulator and BUILD/relay-simulator, and
# of BUILD/pace-simulator.
#
# BUILD is where everything goes.  RULES is a folder with the objects of the rules that a
# build of the extension has made (src/record/record_rules.o, bgworker/rules/*.o),
# to be linked instead of ones made here.

BUILD ?= ../../../tmp_check/sim/none

CC ?= cc
CFLAGS ?= -O2 -g
WARNINGS = -std=c2x -Wall -Wextra -Werror

MORE_PLAIN_PARTS = $(patsubst ../../../bgworker/rules/%.c,%,$(wildcard ../../../bgworker/rules/*.c))

ifdef RULES
RECORD_RULES = $(RULES)/src/record/record_rules.o
RELAY_RULES = $(MORE_PLAIN_PARTS:%=$(RULES)/bgworker/rules/%.o)
else
RECORD_RULES = $(BUILD)/record_rules.o
RELAY_RULES = $(MORE_PLAIN_PARTS:%=$(BUILD)/rules/%.o)
endif

HEADERS = $(wildcard *.h */*.h ../../../src/record/record_rules.h ../../../bgworker/rules/*.h)
OBJECTS = $(patsubst %.c,$(BUILD)/%.o,$(wildcard $(1)/*.c) $(wildcard *.c))

$(BUILD)/records-simulator: $(call OBJECTS,records) $(RECORD_RULES)
	$(CC) $(CFLAGS) $(LDFLAGS) -o $@ $^

$(BUILD)/relay-simulator: $(call OBJECTS,relay) $(RELAY_RULES)
	$(CC) $(CFLAGS) $(LDFLAGS) -o $@ $^

$(BUILD)/pace-simulator: $(BUILD)/pace/pace.o $(BUILD)/pace/load.o $(BUILD)/pace/corners.o $(RELAY_RULES)
	$(CC) $(CFLAGS) $(LDFLAGS) -o $@ $^

$(BUILD)/%.o: %.c $(HEADERS) | $(BUILD)/records $(BUILD)/relay $(BUILD)/pace
	$(CC) $(CFLAGS) $(WARNINGS) -c -o $@ $<

$(BUILD)/record_rules.o: ../../../src/record/record_rules.c $(HEADERS) | $(BUILD)/records
	$(CC) $(CFLAGS) $(WARNINGS) -c -o $@ $<

$(BUILD)/rules/%.o: ../../../bgworker/rules/%.c $(HEADERS) | $(BUILD)/rules
	$(CC) $(CFLAGS) $(WARNINGS) -c -o $@ $<

$(BUILD)/records $(BUILD)/relay $(BUILD)/rules $(BUILD)/pace:
	mkdir -p $@

.PHONY: clean
clean:
	rm -rf $(BUILD)
