# shellcheck shell=bash
# The Python libraries of the tests: "libraries python" and "libraries reversion".  test/lib.sh sources it.

# Clients for PostgreSQL, migration tools and the libraries of the guides to calls, beside those that examples name.
PYTHON_CLIENTS=(Django==6.1.4 Flask-SQLAlchemy==3.1.1 aiokafka==0.15.0 alembic==1.21.0 asyncpg==0.32.0
	psycopg-pool==3.3.4 psycopg2-binary==2.9.13 flit_core==4.2.0
	circuitbreaker==2.3.0 django-ninja==1.8.0 django-tenants==4.1.3 djangorestframework==3.18.4 httpx2==2.19.1
	opentelemetry-sdk==1.46.2 pytest==9.2.0 pytest-django==4.14.0 python-multipart==0.0.38 sentry-sdk==3.1.0
	stripe==17.2.0 twilio==9.14.1)

versions_for_python() { printf '%s\n' "${PYTHON_CLIENTS[@]}" && cat "$IDEM_ROOT/examples/fastapi/requirements.txt"; }

install_for_python() {
	library_versions python >"$1/requirements.txt" && make_venv "$1" &&
		"$1/bin/pip" install --quiet -r "$1/requirements.txt"
}

versions_for_reversion() { echo django-reversion==6.6.3; }

# Its folder "packages" goes into PYTHONPATH, and Django comes from the set "python".
install_for_reversion() {
	make_venv "$1" &&
		"$1/bin/pip" install --quiet --no-deps --target "$1/packages" "$(library_versions reversion)"
}
