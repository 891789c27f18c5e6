package idem;

/** A consumer's name in one database. Inboxes that have the same one share their ids and their letters. */
record InboxName(SharedState shared, String consumer) {
    RequeuedLetters letters() {
        return shared.requeuedLetters();
    }
}
