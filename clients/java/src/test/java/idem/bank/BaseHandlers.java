package idem.bank;

import idem.Idempotent;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;

abstract class BaseHandlers<T> {
    @Idempotent(value = "bank", required = false)
    @PostMapping("/inherited")
    public int inherited(@RequestBody T body) {
        return overridden(body);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/overridden")
    public abstract int overridden(@RequestBody T body);
}
