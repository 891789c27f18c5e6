package shop.enrollment;

import jakarta.persistence.Entity;

@Entity
public class Seat extends Paid {
}
