/*-------------------------------------------------------------------------
 *
 * idem_headers.h
 *		Lists of headers: [[name, value], ...].
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_HEADERS_H
#define IDEM_HEADERS_H

#include "utils/jsonb.h"

extern int64 idem_repeated_names_size(Jsonb *headers);
extern Jsonb *idem_header_pairs(Jsonb *headers);
extern bool idem_headers_ok(Jsonb *headers);
extern void idem_check_http_headers(Jsonb *headers);

#endif							/* IDEM_HEADERS_H */
