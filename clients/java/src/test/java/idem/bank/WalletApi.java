package idem.bank;

import idem.Idempotent;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.service.annotation.PostExchange;

public interface WalletApi {
    @Idempotent(value = "bank", required = false)
    @PostMapping("/annotatedInInterface")
    int annotatedInInterface();

    @PostExchange("/mappedInInterface")
    int mappedInInterface();
}
