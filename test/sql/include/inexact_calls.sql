-- pg_temp.inexact_calls(schema) lists the stored expressions that call a function of that schema with a literal or an
-- implicit cast.  When such a call is bound, another role's function of the same name could be the better match.

CREATE FUNCTION pg_temp.inexact_callees(tree text) RETURNS SETOF oid LANGUAGE plpgsql STRICT AS $$
DECLARE
	token	text;
	calls	oid[] := '{0,0}';	-- for each open node, innermost first: the function that it calls
BEGIN
	FOR token IN
		SELECT m[1] FROM regexp_matches(tree, '(\\.|\{FUNCEXPR :funcid \d+|\{\w+|\}|:\w+format 2)', 'g') AS m
	LOOP
		IF token = '{CONST' THEN
			RETURN NEXT calls[1];
		ELSIF token ^@ ':' THEN		-- the innermost node is an implicit cast
			RETURN NEXT calls[2];
		END IF;
		calls := CASE
			WHEN token = '}' THEN calls[2:]
			WHEN token = '{NAMEDARGEXPR' THEN calls[1] || calls
			WHEN token ^@ '{' THEN coalesce(substring(token, '\d+')::oid, 0) || calls
			ELSE calls
		END;
	END LOOP;
END
$$;

CREATE FUNCTION pg_temp.inexact_calls(schema regnamespace) RETURNS TABLE (caller text, callee text) LANGUAGE SQL AS $$
	SELECT DISTINCT pg_describe_object(tableoid, oid, 0) COLLATE "C", callee::regproc::text COLLATE "C"
	FROM (
		SELECT tableoid, oid, concat(prosqlbody, proargdefaults) FROM pg_proc
		UNION ALL SELECT tableoid, oid, ev_action::text FROM pg_rewrite
		UNION ALL SELECT tableoid, oid, adbin::text FROM pg_attrdef
		UNION ALL SELECT tableoid, oid, conbin::text FROM pg_constraint
		UNION ALL SELECT tableoid, oid, tgqual::text FROM pg_trigger
		UNION ALL SELECT tableoid, oid, concat(polqual, polwithcheck) FROM pg_policy
		UNION ALL SELECT 'pg_class'::regclass, indexrelid, concat(indexprs, indpred) FROM pg_index
	) AS stored (tableoid, oid, tree), pg_temp.inexact_callees(tree) AS callee
	WHERE oid >= 16384 AND callee IN (SELECT oid FROM pg_proc WHERE pronamespace = schema)
	ORDER BY 1, 2
$$;
