/** Runs Spring MVC's controller methods inside once. This is no API, and any release may change it. */
package idem.internal.web;
