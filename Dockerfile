# idem-relay, for managed PostgreSQL, and idem-audit: docker build --target relay -t idem-relay .
FROM debian:13-slim AS relay-build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev make perl pkgconf libpq-dev librdkafka-dev
COPY . /src
RUN make -C /src -j"$(nproc)" idem-plain.sql install-idem-relay install-idem-audit prefix=/usr DESTDIR=/out && install -D -m 644 -t /out/usr/share/idem /src/idem-plain.sql

FROM debian:13-slim AS relay
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libpq5 librdkafka1 && rm -rf /var/lib/apt/lists/*
RUN useradd --uid 10001 --user-group --home-dir /nonexistent --shell /usr/sbin/nologin idem-relay
COPY --from=relay-build /out/usr /usr
USER 10001:10001
ENTRYPOINT ["idem-relay"]

# The default target, which has to come last: PostgreSQL 17 with idem.  compose.yaml starts it beside Kafka.
FROM postgres:17 AS package
COPY . /idem
WORKDIR /packages
RUN DEB_BUILD_OPTIONS=nocheck /idem/debian/build

FROM postgres:17
COPY --from=package /packages/postgresql-17-idem_*.deb /tmp/
RUN apt-get update && apt-get install -y --no-install-recommends /tmp/*.deb && rm -rf /tmp/*.deb /var/lib/apt/lists/*
RUN echo 'CREATE EXTENSION idem;' >/docker-entrypoint-initdb.d/idem.sql
