# Makefile of idem-audit.  It needs libpq, and neither librdkafka nor anything of the server.
# "make idem-audit" and "make install-idem-audit" at the top call it.

prefix = /usr/local
CFLAGS = -O2 -g

IDEM_VERSION := $(shell sed -n "s/^default_version = '\(.*\)'/\1/p" ../idem.control)
SOURCES = database.c inbox.c main.c options.c outbox.c report.c text.c ../bgworker/standalone/conninfo.c

# A libpq beside the system's (PKG_CONFIG_PATH) is found at run time where it is now.
comma := ,
RPATH = $(patsubst -L%,-Wl$(comma)-rpath$(comma)%,$(shell pkg-config --silence-errors --libs-only-L libpq))

.PHONY: install clean
build/idem-audit: $(SOURCES) audit.h ../bgworker/standalone/conninfo.h ../idem.control
	@pkg-config --exists libpq || { echo "idem-audit needs pkg-config, and libpq with its headers (libpq-dev)." >&2; exit 1; }
	@mkdir -p build
	$(CC) -D_GNU_SOURCE -DIDEM_VERSION='"$(IDEM_VERSION)"' -I../bgworker $(CPPFLAGS) \
		-std=gnu2x -Wall -Wextra $(CFLAGS) $(COPT) \
		$(SOURCES) $$(pkg-config --cflags --libs libpq) $(RPATH) $(LDFLAGS) -o $@

install: build/idem-audit
	install -d '$(DESTDIR)$(prefix)/bin'
	install $< '$(DESTDIR)$(prefix)/bin/'

clean:
	rm -rf build
