/** The mark of the database server, inbox_server().  Once it has changed, the database may have lost commits. */

/** Rolls back a transaction that has found another mark than it expected. */
export class OtherServer extends Error {
  constructor() {
    super("the database server's mark has changed");
  }
}

/** Of one call of consume, which applies nothing while it has none. */
export class ServerMark {
  #current: string | undefined;
  #loss = Promise.withResolvers<undefined>();

  get current(): string | undefined {
    return this.#current;
  }

  /** Resolves when the current mark is found to be outdated. */
  get lost(): Promise<undefined> {
    return this.#loss.promise;
  }

  /** For a server that is no copy, before a client starts its partitions on it. */
  adopt(mark: string): void {
    this.#current = mark;
    this.#loss = Promise.withResolvers();
  }

  /** A slow transaction may report a mark that has long been replaced. */
  lose(mark: string | undefined): void {
    if (mark === this.#current) {
      this.#current = undefined;
      this.#loss.resolve(undefined);
    }
  }
}
