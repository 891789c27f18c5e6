/** Control flow around idem's SQL functions, for Spring. Start at {@link idem.Idem}. */
package idem;
