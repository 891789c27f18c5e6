# shellcheck shell=bash
# The languages of the packages, which are newer than Debian's, so the machine has to bring them.  It works in bash 3.2.
#
#	has_python, has_node, has_java, has_maven, has_go		whether that is in PATH, and new enough
#	need_languages python|node|java|maven|go...				exits with a message unless they are
#	make_venv FOLDER										makes a virtual environment that all users can run

PYTHON_VERSION=3.15
NODE_MAJOR=26
JAVA_MAJOR=25
MAVEN_VERSION=3.10
GO_VERSION=1.27

# is_at_least MINIMUM COMMAND...	for the first number that the command prints
is_at_least() {
	local version

	version=$("${@:2}" 2>/dev/null | sed -n '1s/^[^0-9]*\([0-9][0-9.]*\).*/\1/p')
	[ -n "$version" ] && [ "$(printf '%s\n' "$1" "$version" | sort -t . -k 1,1n -k 2,2n | head -n 1)" = "$1" ]
}

has_python() { is_at_least "$PYTHON_VERSION" "python$PYTHON_VERSION" --version; }

has_node() { is_at_least "$NODE_MAJOR" node --version && command -v npm >/dev/null; }

has_java() { is_at_least "$JAVA_MAJOR" javac --version; }

has_maven() { is_at_least "$MAVEN_VERSION" mvn --batch-mode --version; }

has_go() { PATH=$PATH:/usr/local/go/bin is_at_least "$GO_VERSION" go version; }

name_of_language() {
	case $1 in
		python) echo "Python $PYTHON_VERSION, as python$PYTHON_VERSION" ;;
		node) echo "Node.js $NODE_MAJOR or later, with npm" ;;
		java) echo "a JDK, version $JAVA_MAJOR or later" ;;
		maven) echo "Maven $MAVEN_VERSION or later" ;;
		go) echo "Go $GO_VERSION or later" ;;
	esac
}

need_languages() {
	local language

	for language in "$@"; do
		"has_$language" || die "This system lacks $(name_of_language "$language"), in $PATH"
	done
}

# The interpreter itself, since the way to it may lead through a version manager in a home that is closed to others.
python_program() { "python$PYTHON_VERSION" -c 'import os, sys; print(os.path.realpath(sys.executable))'; }

make_venv() { need_languages python && "$(python_program)" -m venv "$1"; }
