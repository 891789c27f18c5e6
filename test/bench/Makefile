# What the relay is measured with: needs libpq and librdkafka.
PG_CONFIG ?= pg_config
CFLAGS = -std=gnu2x -O2 -g -Wall -Wextra -Werror -D_GNU_SOURCE -I$(shell $(PG_CONFIG) --includedir) \
	$(shell pkg-config --cflags rdkafka)
LDLIBS = -L$(shell $(PG_CONFIG) --libdir) -lpq $(shell pkg-config --libs rdkafka) -lpthread

all: bare live link

bare live link: client.o

client.o bare.o live.o link.o: client.h

clean:
	rm -f bare live link *.o

.PHONY: all clean
