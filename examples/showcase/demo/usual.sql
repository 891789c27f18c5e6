-- What the usual service has: database "usual".

CREATE TABLE payment (
	payment_id		uuid PRIMARY KEY,
	offering_id		text NOT NULL
);

CREATE TABLE seat (
	offering_id		text NOT NULL
);

CREATE ROLE usual_service LOGIN;
GRANT INSERT ON payment TO usual_service;
CREATE ROLE usual_consumer LOGIN;
GRANT INSERT ON seat TO usual_consumer;
