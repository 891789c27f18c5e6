package shop;

import org.postgresql.util.PSQLException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.core.NestedRuntimeException;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.dao.TransientDataAccessException;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseEntity;
import org.springframework.transaction.TransactionException;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** What a client hears of errors of the database. */
@RestControllerAdvice
class Problems {
    private static final Logger LOG = LoggerFactory.getLogger(Problems.class);

    static class Mistake extends RuntimeException {
        Mistake(String code) {
            super(code);
        }
    }

    /** An error of the claim names the argument at fault.  Key and body are the client's; any other is ours: a 500. */
    static RuntimeException blame(NestedRuntimeException error) {
        if (error.getMostSpecificCause() instanceof PSQLException cause && cause.getServerErrorMessage() != null) {
            String argument = cause.getServerErrorMessage().getColumn();
            if ("idempotency_key".equals(argument)) {
                return new Mistake("22004".equals(cause.getSQLState()) ? "idempotency_key_missing" : "idempotency_key_malformed");
            }
            if ("body".equals(argument)) {
                return new Mistake("request_malformed");
            }
        }
        return error;
    }

    @ExceptionHandler
    ResponseEntity<ProblemDetail> malformed(Mistake mistake) {
        return problem(400, mistake.getMessage());
    }

    /** Sent again with the same key, the request is safe. */
    @ExceptionHandler({DataAccessResourceFailureException.class, TransientDataAccessException.class,
        TransactionException.class})
    ResponseEntity<ProblemDetail> away(NestedRuntimeException error) {
        LOG.error(error.getMessage());
        return problem(503, "try_again");
    }

    static ResponseEntity<ProblemDetail> problem(int status, String code) {
        ProblemDetail problem = ProblemDetail.forStatus(status);
        problem.setProperty("code", code);
        var response = ResponseEntity.status(status);
        return (status == 503 ? response.header("Retry-After", "1") : response).body(problem);
    }
}
