# shellcheck shell=bash
# The Java libraries of the tests, "libraries java", "libraries maven" and "libraries java_sdks", and
# the build of the Java package.  test/lib.sh sources it.

# The SDKs and HTTP clients of the tests java_sdks and stripe_checkout.  Twilio's brings Apache HttpClient 5.
JAVA_SDKS=(com.stripe:stripe-java:34.1.0 com.twilio.sdk:twilio:13.1.0 com.squareup.okhttp3:okhttp-jvm:5.5.1
	org.apache.httpcomponents:httpclient:4.5.14)

versions_for_java_sdks() { printf '%s\n' "${JAVA_SDKS[@]}"; }

install_for_java_sdks() { fetch_jars "$1" "the providers' SDKs" "${JAVA_SDKS[@]}"; }

versions_for_java() { cat "$IDEM_ROOT/clients/java/pom.xml"; }

versions_for_maven() { cat "$IDEM_ROOT"/{examples/spring,clients/java,test/support/clients/spring}/pom.xml; }

# fetch_by_maven FOLDER PROJECT ARGUMENT...	has FOLDER/repository get all that a build without a network needs,
#											by building a smallest program and its test with PROJECT/pom.xml
fetch_by_maven() {
	local project=$1/project/a/b

	rm -rf "$1/project" && mkdir -p "$project"/src/{main,test}/java && (cd "$IDEM_ROOT" && cp "$2/pom.xml" "$project") &&
		echo 'class Main { public static void main(String[] arguments) {} }' >"$project/src/main/java/Main.java" &&
		echo 'class MainTest { @org.junit.jupiter.api.Test void runs() {} }' >"$project/src/test/java/MainTest.java" &&
		mvn -q -B -f "$project/pom.xml" "-Dmaven.repo.local=$1/repository" "${@:3}"
}

# For the Java package.  The file class-path has the libraries of its tests.
install_for_java() {
	fetch_by_maven "$1" clients/java install dependency:build-classpath "-Dmdep.outputFile=$1/class-path" &&
		rm -r "$1/repository/idem"
}

# For the Spring example, and for a project that depends on the installed package.
install_for_maven() {
	fetch_by_maven "$1" examples/spring package && fetch_by_maven "$1" clients/java install &&
		fetch_by_maven "$1" test/support/clients/spring package && rm -r "$1/repository/idem"
}

# build_java FOLDER	the package and its tests
build_java() {
	local folder=$1

	mkdir -p "$folder" && cp -R clients/java/src/{main,test}/resources/. "$folder" &&
		find clients/java/src -name '*.java' -exec javac -J-XX:TieredStopAtLevel=1 -proc:none -parameters -d "$folder" \
			-cp "$(<"$(libraries_folder java)/class-path")" {} +
}

# java_class_path jdbc|jpa|jpa-listener	without the optional libraries that this stack does not need
java_class_path() {
	local absent='/jooq|-data-|aspect|spring-web|spring-security|micrometer-tracing|boot-health'

	[[ $1 == *-listener ]] || absent+='|kafka'
	[[ $1 == jpa* ]] || absent+='|hibernate|jakarta.persistence|spring-orm|-jpa'
	tr : '\n' <"$(libraries_folder java)/class-path" | grep -vE "($absent)[^/]*\$" | paste -sd:
}
