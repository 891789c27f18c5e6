# shellcheck shell=bash
# The JavaScript libraries of the tests, "libraries node" and "libraries orm", and the build of the TypeScript
# package.  test/lib.sh sources it.

# Clients for Kafka and PostgreSQL, a migration tool and job queues to compare with, beside those that examples name.
NODE_CLIENTS=(graphile-worker@0.18.1 kafkajs@2.2.4 knex@3.3.0 @opentelemetry/sdk-trace-node@2.12.2 pg-boss@12.45.0
	postgres@4.4.0)

# A package.json takes no comments, so these are the reasons for its pins that are not the latest release:
#	typescript			TypeDoc and typescript-eslint take nothing newer than 6.0
#	@opentelemetry/api	OpenTelemetry's SDK takes nothing newer than 1.9
#	prisma				it generates the client of Prisma 7, which fromPrisma is for

# NAME@VERSION for each package that those folders pin, or ALIAS@npm:NAME@VERSION.
node_versions() {
	local folder

	for folder in "$@"; do
		sed -n 's/^    "\([^"]*\)": "\(\(npm:\|[0-9]\)[^"]*\)".*/\1@\2/p' "$IDEM_ROOT/$folder/package.json"
	done
}

versions_for_node() { node_versions examples/express clients/node && printf '%s\n' "${NODE_CLIENTS[@]}"; }

versions_for_orm() { cat "$IDEM_ROOT"/clients/node/test/{package.json,schema.prisma}; }

# npm's cache is kept for tests that install without a network.
install_for_node() {
	library_versions node | xargs npm install --no-audit --no-fund --save-exact --cache "$1/cache" --prefix "$1"
}

# What the TypeScript package is tested with.
install_for_orm() {
	cp "$IDEM_ROOT"/clients/node/test/{package.json,schema.prisma} "$1" && npm pkg delete dependencies --prefix "$1" &&
		node_versions clients/node/test | xargs npm install --no-audit --no-fund --save-exact --ignore-scripts --prefix "$1" &&
		CHECKPOINT_DISABLE=1 npm run generate --prefix "$1"
}

# build_node FOLDER	the TypeScript package with its tests, as "npm test" leaves them.
build_node() {
	local folder=$1

	mkdir -p "$folder" && cp -R clients/node/{README.md,package.json,tsconfig.json,src} "$folder" &&
		tar -c -C clients/node --exclude node_modules test | tar -x -C "$folder" &&
		cp "$(libraries_folder orm)/package.json" "$folder/test" &&
		ln -s "$(libraries_folder node)/node_modules" "$folder" &&
		ln -s "$(libraries_folder orm)/node_modules" "$folder/test" &&
		"$folder/node_modules/.bin/tsc" --project "$folder"
}
