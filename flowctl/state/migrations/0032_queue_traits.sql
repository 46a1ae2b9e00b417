-- What senders have used in a queue: a priority, which has a further queue at the broker, or `expires`.

CREATE TABLE queue_trait (
    queue ${text} NOT NULL,
    trait ${text} NOT NULL,
    PRIMARY KEY (queue, trait)
);
