package shop.checkout;

import com.stripe.StripeClient;
import com.stripe.exception.StripeException;
import com.stripe.model.HasId;
import com.stripe.model.StripeCollection;
import com.stripe.net.RequestOptions;
import com.stripe.service.V1Services;
import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;

/** Stripe's client, its lists and its errors. */
@Component("checkout.stripeApi")
class StripeApi {
    interface Pages<T extends HasId> {
        /** Fetches the page that follows the object with this id, or for null the first one. */
        StripeCollection<T> after(String id, RequestOptions options) throws StripeException;
    }

    static final long PAGE_SIZE = 100;

    private final StripeClient client;

    StripeApi(@Value("${stripe.api.key}") String key) {
        client = StripeClient.builder().setApiKey(key).build();
    }

    V1Services v1() {
        return client.v1();
    }

    /**
     * Reads a whole list. It can be long, so each page gets the time that was left for the first. The SDK's own paging
     * would wrap a later page's error in a RuntimeException.
     */
    static <T extends HasId> List<T> all(Deadline deadline, Pages<T> pages) throws StripeException {
        RequestOptions options = deadline.options();
        StripeCollection<T> page = pages.after(null, options);
        var found = new ArrayList<>(page.getData());
        while (page.getHasMore()) {
            page = pages.after(found.getLast().getId(), options);
            found.addAll(page.getData());
        }
        return found;
    }

    /** It leaves out the message, which can quote a customer's data. Stripe's Dashboard has it under the request. */
    static String describe(StripeException error) {
        String parameter = error.getStripeError() == null ? null : error.getStripeError().getParam();
        return "%s, code %s, parameter %s, request %s"
            .formatted(error.getClass().getSimpleName(), error.getCode(), parameter, error.getRequestId());
    }
}
