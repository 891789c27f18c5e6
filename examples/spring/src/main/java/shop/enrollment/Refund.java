package shop.enrollment;

import jakarta.persistence.Entity;

/** A payment for a seat that the learner already had. */
@Entity
public class Refund extends Paid {
}
