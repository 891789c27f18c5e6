package idem.bank;

import idem.Idempotent;
import java.util.concurrent.CompletableFuture;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.http.ResponseEntity;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.servlet.mvc.method.RequestMappingInfo;
import org.springframework.web.servlet.mvc.method.annotation.RequestMappingHandlerMapping;

/** Annotations in unusual places. Only the last one works, and the scan finds no other. */
public class Placements {
    public interface ApiDelegate {
        void place();
    }

    public static class Delegate implements ApiDelegate {
        @Override
        @Idempotent("stray")
        @Transactional
        public void place() { }
    }

    /** Like a RepositoryRestController, it is no Controller. */
    public static class NoController {
        @Idempotent("stray")
        @PostMapping("/unmapped")
        void place() { }
    }

    /** Not static, so that the scan leaves it out. */
    @RestController
    public class Later {
        @Idempotent("later")
        @PostMapping("/future")
        CompletableFuture<String> future() {
            return CompletableFuture.completedFuture("done");
        }

        @Idempotent("later")
        @PostMapping("/deferred")
        DeferredResult<String> deferred() {
            return new DeferredResult<>();
        }

        @Idempotent("stray")
        void helper() { }

        @Idempotent(value = "later", mask = "card_number")
        @PostMapping("/masked")
        void masked() { }
    }

    @Component
    static class Registered {
        @Autowired
        void register(RequestMappingHandlerMapping mapping) throws NoSuchMethodException {
            var path = RequestMappingInfo.paths("/registered").options(mapping.getBuilderConfiguration()).build();
            mapping.registerMapping(path, this, Registered.class.getDeclaredMethod("place"));
        }

        @Idempotent("registered")
        ResponseEntity<String> place() {
            return ResponseEntity.ok("done");
        }
    }
}
