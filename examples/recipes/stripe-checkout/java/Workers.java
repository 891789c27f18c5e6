package shop.checkout;

import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;

/** All that runs in the background. It starts and stops with the application, except after a restore. */
@Configuration(value = "checkout.workers", proxyBeanMethods = false)
@Profile("!restore")
class Workers {
    @Bean("checkout.paymentWorker")
    SmartLifecycle paymentWorker(Payments payments) {
        return payments.pay().work(8, payments::ask);
    }

    @Bean("checkout.renewalWorker")
    SmartLifecycle renewalWorker(Payments payments) {
        return payments.renewal().work(4, payments::ask);
    }

    @Bean("checkout.refundWorker")
    SmartLifecycle refundWorker(Refunds refunds) {
        return refunds.refund().work(4, refunds::askRefund);
    }

    @Bean("checkout.sweep")
    SmartLifecycle sweep(Events events) {
        return new Sweep(events);
    }
}
