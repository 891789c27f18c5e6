/*-------------------------------------------------------------------------
 *
 * rules/metadata.c
 *		The relay's rules: how many partitions topics have.
 *
 * A row is sent only after Kafka has said how many partitions its topic has.  Until then, it is
 * deferred with the topic.  Kafka is asked about many topics at a time, so that missing topics
 * hardly delay the others.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

/* how long an answer counts, as in Java clients (metadata.max.age.ms) */
#define KNOWN_FOR			(300 * USEC_PER_SEC)

/* pause between questions about topics that were asked about before */
#define ASK_AGAIN			(USEC_PER_SEC / 4)

static void
append_asked(RelayRules *rules, int topic)
{
	RelayList  *list = &rules->to_ask;

	rules->topic[topic].next_asked = NONE;
	if (list->last != NONE)
		rules->topic[list->last].next_asked = topic;
	else
		list->first = topic;
	list->last = topic;
}

/*
 * Asks for the number of partitions of a topic with the next question to Kafka.  A topic without
 * an earlier question comes first: it need not wait for a hundred thousand missing ones.
 */
void
relay_topic_ask(RelayRules *rules, int topic)
{
	RelayTopic *t = &rules->topic[topic];

	if (t->asked)
		return;
	t->asked = true;
	rules->asked_topics++;
	if (t->known_at != 0 || t->state == RELAY_TOPIC_STOPPED || rules->to_ask.first == NONE)
		append_asked(rules, topic);
	else
	{
		t->next_asked = rules->to_ask.first;
		rules->to_ask.first = topic;
	}
}

/* Asks about a topic again if the last answer is old.  Rows are sent meanwhile. */
void
relay_topic_refresh(RelayRules *rules, int topic, int64_t now)
{
	if (now - rules->topic[topic].known_at >= KNOWN_FOR)
		relay_topic_ask(rules, topic);
}

/* Has the rows of a topic wait for a new answer, because it may have been given other partitions during a pause. */
void
relay_rules_ask_anew(RelayRules *rules, int topic)
{
	if (rules->topic[topic].partitions > 0)
		relay_topic_ask(rules, topic);
	rules->topic[topic].partitions = 0;
	rules->topic[topic].asked_too_early = true;
}

/* When Kafka may be asked next; RELAY_NEVER: there is nothing to ask. */
int64_t
relay_rules_ask_at(const RelayRules *rules)
{
	int			first = rules->to_ask.first;

	if (first == NONE)
		return RELAY_NEVER;
	return rules->topic[first].known_at == 0 && !rules->unanswered ? 0 : rules->ask_again_at;
}

/*
 * Finds the topics of the next question, and returns how many; 0: there is no question now.  For
 * each of them, the caller later calls relay_rules_partitions, relay_rules_no_topic or
 * relay_rules_no_answer.
 */
int
relay_rules_to_ask(RelayRules *rules, int *topics, int room, int64_t now)
{
	RelayList  *list = &rules->to_ask;
	int			n = 0;

	if (relay_rules_ask_at(rules) > now)
		return 0;
	while (n < room && list->first != NONE)
	{
		topics[n] = list->first;
		rules->topic[topics[n]].asked_too_early = false;
		if (topics[n] == rules->asked_later)
			rules->asked_later = NONE;
		list->first = rules->topic[topics[n++]].next_asked;
	}
	if (list->first == NONE)
		list->last = NONE;
	rules->ask_again_at = now + ASK_AGAIN;
	return n;
}

/* Takes the topic behind RelayRules.asked_later out of the list of those to be asked about. */
void
relay_topic_not_asked(RelayRules *rules, int topic)
{
	rules->topic[rules->asked_later].next_asked = rules->topic[topic].next_asked;
	if (rules->to_ask.last == topic)
		rules->to_ask.last = rules->asked_later;
	rules->topic[topic].asked = false;
	rules->asked_topics--;
}

/* Notes that Kafka has answered about a topic. */
void
relay_topic_answered(RelayRules *rules, int topic)
{
	rules->asked_topics -= rules->topic[topic].asked;
	rules->topic[topic].asked = false;
	rules->unanswered = false;
}

/* Asks about a topic again, because no broker has answered. */
void
relay_rules_no_answer(RelayRules *rules, int topic)
{
	append_asked(rules, topic);
	rules->unanswered = true;
}

/* Postpones the next question, because it can't be asked now. */
void
relay_rules_ask_later(RelayRules *rules, int64_t at)
{
	rules->ask_again_at = at;
}
