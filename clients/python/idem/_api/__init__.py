"""The functions and classes that idem and idem.aio export.  They put the core and the adapters together."""
