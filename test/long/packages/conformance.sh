# shellcheck shell=bash
# All cases of test/conformance, on each stack.  The stacks run at once, since they mostly wait for leases.
#
# IDEM_STACKS may name others.  One that begins with "plain-" runs on the plain SQL install.
#
# needs: psycopg python typescript java alone
# forms: both:long

stacks=(psycopg plain-async-psycopg plain-django sqlalchemy-psycopg async-sqlalchemy-psycopg
	plain-async-sqlalchemy-asyncpg flask plain-async-fastapi node-pg plain-node-prisma node-drizzle plain-node-kysely
	jdbc plain-jdbc jpa-listener plain-jpa)
[ -z "${IDEM_STACKS:-}" ] || read -ra stacks <<<"$IDEM_STACKS"

on_stack() (
	local stack=$1

	[[ $stack != plain-* ]] || export IDEM_PLAIN=1
	LOG=$OUTPUT/$stack.log
	conformance "${stack#plain-}" --only "$2" >>"$LOG" 2>&1
)

declare -A running=()
for stack in "${stacks[@]}"; do
	case $stack in
		# Its session belongs to a request, so its workers are those of sqlalchemy-psycopg.
		*flask) cases="^(?!work:|$RESTART_CASE)" ;;
		*) cases="^(?!$RESTART_CASE)" ;;
	esac
	on_stack "$stack" "$cases" &
	running[$stack]=$!
done
failed=()
for stack in "${stacks[@]}"; do
	wait "${running[$stack]}" || failed+=("$stack")
done

# So many services keep the machine too busy for this case.
for stack in "${stacks[@]}"; do
	on_stack "$stack" "^$RESTART_CASE" &
	wait $! || failed+=("$stack")
done

for stack in "${failed[@]}"; do
	sed "/^ok /d; s/^/$stack: /" "$OUTPUT/$stack.log"
done
[ ${#failed[@]} -eq 0 ] || die "failed: ${failed[*]}"
: >"$OUTPUT/told"
tell "${#stacks[@]} stacks"
