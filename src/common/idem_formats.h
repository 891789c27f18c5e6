/*-------------------------------------------------------------------------
 *
 * idem_formats.h
 *		Whether a text has the form that a standard prescribes.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_FORMATS_H
#define IDEM_FORMATS_H

extern bool idem_uri_reference_valid(const char *s, int len);
extern bool idem_time_valid(const char *s, int len);
extern bool idem_media_type_valid(const char *s, int len);

#endif							/* IDEM_FORMATS_H */
