# shellcheck shell=bash
# What is fetched once and kept.
#
#	kafka_jars				prints the folder with Apache Kafka's jars
#	python_environment		prints the folder of a virtual environment for the worked examples and the tests' programs

KAFKA_VERSION=4.4.0
PYTHON_LIBRARIES=('psycopg[binary]==3.3.11' confluent-kafka==2.17.0 psutil==7.2.2)

# Where something fetched is, or is to go.  A folder that root filled serves all.
# "stamp" is a file in it that says that it is complete.
cache_folder() {
	local name=$1 stamp=$2 shared=/var/cache/idem/$1

	if [ -n "${IDEM_CACHE:-}" ]; then
		printf '%s\n' "$IDEM_CACHE/$name"
	elif [ -r "$shared/$stamp" ] || [ "$(id -u)" -eq 0 ]; then
		printf '%s\n' "$shared"
	else
		printf '%s\n' "${XDG_CACHE_HOME:-$HOME/.cache}/idem/$name"
	fi
}

# Prints a folder of the cache, which "fetch FOLDER" fills when it is not there.
cached() {
	local folder=$1 stamp=$2
	shift 2

	if [ ! -r "$folder/$stamp" ]; then
		(
			umask 022
			mkdir -p "$folder"
			# Two runs at once: the second waits and finds it done.  macOS has no flock.
			exec 9>"$folder/lock"
			if command -v flock >/dev/null; then flock 9; fi
			[ -r "$folder/$stamp" ] || { "$@" && touch "$folder/$stamp"; }
		) || return
	fi
	printf '%s\n' "$folder"
}

python_folder() {
	cache_folder "python-$PYTHON_VERSION-$(echo "${PYTHON_LIBRARIES[*]}" | cksum | cut -d' ' -f1)" complete
}

python_environment() {
	local folder

	folder=$(python_folder)
	cached "$folder" complete fetch_python "$folder"
}

fetch_python() {
	note "fetching libraries for Python into $1"
	make_venv "$1" && "$1/bin/pip" install --quiet "${PYTHON_LIBRARIES[@]}" >&2 </dev/null
}

kafka_folder() { cache_folder "kafka-$KAFKA_VERSION" complete; }

kafka_jars() {
	local folder

	folder=$(kafka_folder)
	cached "$folder" complete fetch_kafka "$folder"
}

fetch_kafka() {
	fetch_jars "$1" "Apache Kafka $KAFKA_VERSION" "org.apache.kafka:kafka_2.13:$KAFKA_VERSION" \
		"org.apache.kafka:kafka-tools:$KAFKA_VERSION" org.slf4j:slf4j-simple:1.7.36
}

# fetch_jars FOLDER WHAT ARTIFACT...	artifacts (group:name:version) and all that
#										they need
fetch_jars() {
	local folder=$1 what=$2 artifact group version
	shift 2

	need_languages java maven
	note "fetching $what into $folder"
	{
		cat <<-POM
			<project xmlns="http://maven.apache.org/POM/4.0.0">
			  <modelVersion>4.0.0</modelVersion>
			  <groupId>idem</groupId>
			  <artifactId>jars-for-tests</artifactId>
			  <version>1</version>
			  <dependencies>
		POM
		for artifact in "$@"; do
			IFS=: read -r group artifact version <<<"$artifact"
			printf '    <dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version></dependency>\n' \
				"$group" "$artifact" "$version"
		done
		printf '  </dependencies>\n</project>\n'
	} >"$folder/pom.xml"
	if ! mvn -q -B -f "$folder/pom.xml" dependency:copy-dependencies \
		-DoutputDirectory="$folder" >"$folder/maven.log" 2>&1 </dev/null; then
		tail -n 20 "$folder/maven.log" >&2
		note "maven could not fetch $what"
		return 1
	fi
}
