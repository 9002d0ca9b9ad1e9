/* librdkafka with nothing around it.
 *
 *   loop fill BROKERS TOPIC ROWS       writes rows of 1,000 bytes, half of them with an amount above 0
 *   loop copy BROKERS TOPIC TARGET     copies that half as it is, with an idempotent producer
 *   loop count BROKERS TOPIC           prints the number of committed records
 */
#define _GNU_SOURCE
#include <librdkafka/rdkafka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

constexpr int ROW_BYTES = 1000;
constexpr int AT_ONCE = 1000;
constexpr int WAIT_MS = 120000;

[[noreturn]] static void fail(const char *why) {
    fprintf(stderr, "%s\n", why);
    exit(1);
}

static void check(rd_kafka_resp_err_t error) {
    if (error) fail(rd_kafka_err2str(error));
}

static void delivered(rd_kafka_t *, const rd_kafka_message_t *message, void *) { check(message->err); }

static rd_kafka_t *client(rd_kafka_type_t type, const char *brokers) {
    /* With the default queue the consumer pauses for a second whenever it is full. */
    const char *consumer[] = {"bootstrap.servers", brokers, "enable.partition.eof", "true", "check.crcs", "true", "fetch.wait.max.ms", "50",
                              "queued.min.messages", "1000000", "queued.max.messages.kbytes", "1000000", nullptr};
    const char *producer[] = {"bootstrap.servers", brokers, "enable.idempotence", "true", "linger.ms", "50", "partitioner", "murmur2",
                              "delivery.report.only.error", "true", nullptr};
    char why[512];
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    for (const char **at = type == RD_KAFKA_CONSUMER ? consumer : producer; *at; at += 2)
        if (rd_kafka_conf_set(conf, at[0], at[1], why, sizeof why)) fail(why);
    if (type == RD_KAFKA_PRODUCER) rd_kafka_conf_set_dr_msg_cb(conf, delivered);
    rd_kafka_t *made = rd_kafka_new(type, conf, why, sizeof why);
    if (!made) fail(why);
    return made;
}

static void produce(rd_kafka_t *producer, rd_kafka_topic_t *topic, void *key, size_t key_bytes, void *value, size_t bytes) {
    while (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY, value, bytes, key, key_bytes, nullptr)) {
        if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL) check(rd_kafka_last_error());
        rd_kafka_poll(producer, 10);
    }
}

static void fill(rd_kafka_t *producer, rd_kafka_topic_t *topic, long rows) {
    char key[24], value[ROW_BYTES];
    unsigned long random = 1;
    for (long id = 0; id < rows; id++) {
        int at = sprintf(value, "{\"id\":%ld,\"amount\":%s%ld.5,\"note\":\"", id, id % 2 ? "" : "-", id % 1000);
        while (at < ROW_BYTES - 2) value[at++] = 'a' + ((random = random * 6364136223846793005UL + 1) >> 60);
        memcpy(value + at, "\"}", 2);
        produce(producer, topic, key, sprintf(key, "%ld", id), value, ROW_BYTES);
    }
}

/* Reads a topic to its end, copies to `target` if there is one, and returns the number of records read. */
static long consume(const char *brokers, const char *name, rd_kafka_t *producer, rd_kafka_topic_t *target) {
    rd_kafka_t *consumer = client(RD_KAFKA_CONSUMER, brokers);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(consumer, name, nullptr);
    rd_kafka_queue_t *queue = rd_kafka_queue_new(consumer);
    const struct rd_kafka_metadata *metadata;
    check(rd_kafka_metadata(consumer, 0, topic, &metadata, WAIT_MS));
    int unread = metadata->topics[0].partition_cnt;
    for (int partition = 0; partition < unread; partition++) rd_kafka_consume_start_queue(topic, partition, 0, queue);
    long records = 0;
    while (unread > 0) {
        rd_kafka_message_t *messages[AT_ONCE];
        ssize_t count = rd_kafka_consume_batch_queue(queue, 50, messages, AT_ONCE);
        for (ssize_t at = 0; at < count; at++) {
            rd_kafka_message_t *one = messages[at];
            if (one->err == RD_KAFKA_RESP_ERR__PARTITION_EOF) {
                unread--;
            } else {
                check(one->err);
                records++;
                const char *amount = memmem(one->payload, one->len, "\"amount\":", 9);
                if (target && amount && strtod(amount + 9, nullptr) > 0) produce(producer, target, one->key, one->key_len, one->payload, one->len);
            }
            rd_kafka_message_destroy(one);
        }
    }
    return records;
}

int main(int count, char **words) {
    if (count == 4 && !strcmp(words[1], "count")) return printf("%ld\n", consume(words[2], words[3], nullptr, nullptr)) < 0;
    if (count != 5) fail("usage: loop fill|copy|count BROKERS TOPIC [ROWS|TARGET]");
    rd_kafka_t *producer = client(RD_KAFKA_PRODUCER, words[2]);
    if (!strcmp(words[1], "fill"))
        fill(producer, rd_kafka_topic_new(producer, words[3], nullptr), atol(words[4]));
    else
        consume(words[2], words[3], producer, rd_kafka_topic_new(producer, words[4], nullptr));
    /* Nothing wakes a flush when only errors are reported. */
    while (rd_kafka_flush(producer, 10)) {}
    return 0;
}
