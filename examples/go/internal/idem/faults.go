package idem

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrMalformed is what an effect wraps or returns for a message that can never be applied.
var ErrMalformed = errors.New("malformed message")

var (
	errUnavailable    = errors.New("unavailable")
	errRefused        = errors.New("the login was refused")
	errSessionLost    = errors.New("the session was lost during a callback")
	errEnded          = errors.New("a callback has ended the transaction")
	errCommittedEarly = errors.New("a callback ran COMMIT, so a part of its work is stored")
	errNested         = errors.New("a callback has begun a second transaction: use the Tx that it is given")
	errNotFinal       = errors.New("the response asks for a retry, so it can't be stored")
)

// A pooler may refuse a login with any SQLSTATE.
var refusalText = regexp.MustCompile(`authentication failed|no such (user|database)`)

// A fault is a kind of error, as in "How faults are treated" (docs/packages.md).
type fault string

const (
	other      fault = "other"
	transient  fault = "transient"  // passes by itself
	doubtful   fault = "doubtful"   // may be caused by the message or by the environment
	deployment fault = "deployment" // needs a repair, such as a missing grant
	malformed  fault = "malformed"  // is caused by the message
)

func classify(err error) fault {
	switch {
	case errors.Is(err, errCommittedEarly), errors.Is(err, errNested), errors.Is(err, errRefused):
		return deployment
	case isOfCitusWorker(err):
		return doubtful
	case hasState(err, "55000", "28", "3D", "3F", "42", "XX"):
		return deployment
	case errors.Is(err, errUnavailable), hasState(err, "40001", "40P01", "55P03", "25006", "57P", "08", "53", "58"):
		return transient
	case errors.Is(err, errSessionLost), hasState(err, "57014", "25P03", "25P04"), isStaleStatement(err):
		return doubtful
	case errors.Is(err, ErrMalformed), hasState(err, "ID006", "ID009", "22"):
		return malformed
	default:
		return other
	}
}

// MayRetry tells whether the same request may succeed later, so that its client should get a 503.
func MayRetry(err error) bool {
	kind := classify(err)
	return kind == transient || kind == doubtful
}

// Describe is the text of err for a log. It leaves out a message of the server that may quote data.
func Describe(err error) string {
	message := serverError(err).Message
	if message == "" || hasState(err, "22004", "42501", "42P01", "42703", "28", "3D", "57") {
		return err.Error()
	}
	return strings.ReplaceAll(err.Error(), message, "message left out")
}

// loginError makes a failed login transient, unless it is a refusal.
func loginError(err error) error {
	if hasState(err, "28", "3D", "42") || refusalText.MatchString(serverError(err).Message) {
		return fmt.Errorf("%w: %s", errRefused, Describe(err))
	}
	return connectionError(err)
}

// connectionError makes a lost connection transient, whichever SQLSTATE a proxy has chosen for it.
func connectionError(err error) error {
	return fmt.Errorf("%w: %s", errUnavailable, Describe(err))
}

// maySoonBeRepaired tells whether an error that is no outage is still worth waiting for, so as to store an answer.
func maySoonBeRepaired(err error) bool {
	return errors.Is(err, errRefused) || hasState(err, "XX000")
}

// isSuperseded tells whether the attempt no longer owns its record.
func isSuperseded(err error) bool {
	return hasState(err, "ID001", "ID002")
}

func isStaleStatement(err error) bool {
	routine := serverError(err).Routine
	return hasState(err, "0A000") && routine == "RevalidateCachedQuery" ||
		hasState(err, "26000") && routine == "FetchPreparedStatement"
}

// isOfCitusWorker tells whether err is what Citus reports for a worker node that is lost during a transaction.
// ReportCopyError also reports a node's other errors in a bulk insert, such as a violated constraint.
func isOfCitusWorker(err error) bool {
	switch serverError(err).Routine {
	case "CheckRemoteTransactionsHealth", "ErrorIfPostCommitFailedShardPlacements", "FetchRemoteIntermediateResult",
		"FinishRemoteTransactionPrepare", "MarkRemoteTransactionFailed", "ReportCopyError", "ReportResultError",
		"ScheduleNextPlacementExecution", "fetch_intermediate_results":
		return hasState(err, "XX000")
	}
	return false
}

// hasState tells whether the SQLSTATE of err begins with one of the prefixes.
func hasState(err error, prefixes ...string) bool {
	state := serverError(err).Code
	for _, prefix := range prefixes {
		if strings.HasPrefix(state, prefix) {
			return true
		}
	}
	return false
}

// serverError is the error of PostgreSQL that err wraps, or else an empty one.
func serverError(err error) *pgconn.PgError {
	if found, ok := errors.AsType[*pgconn.PgError](err); ok {
		return found
	}
	return &pgconn.PgError{}
}
