/* Gives gcov's counters pages of their own, over which counters.c maps a file. */
SECTIONS
{
	.counters ALIGN(CONSTANT(MAXPAGESIZE)) :
	{
		HIDDEN(counters_begin = .);
		*(.bss.__gcov0.*)
		. = ALIGN(CONSTANT(MAXPAGESIZE));
		HIDDEN(counters_end = .);
	}
}
INSERT BEFORE .bss;
