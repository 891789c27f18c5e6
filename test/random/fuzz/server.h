/*
 * server.h
 *		The little of a server that the reader of keys needs.
 */
#ifndef FUZZ_SERVER_H
#define FUZZ_SERVER_H

/* the database's encoding: PG_UTF8, or one with a byte for each character */
extern int	server_encoding;

/* Returns what the function does, or NULL if it raises 22023.  Any other error aborts. */
extern text *server_try(text *(*function) (text *), text *argument);

/* Frees all that was allocated with palloc. */
extern void server_reset(void);

#endif							/* FUZZ_SERVER_H */
