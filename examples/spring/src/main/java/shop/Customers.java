package shop;

import java.util.Optional;
import org.springframework.data.repository.Repository;

interface Customers extends Repository<Customer, Long> {
    Optional<Customer> findByToken(String token);
}
