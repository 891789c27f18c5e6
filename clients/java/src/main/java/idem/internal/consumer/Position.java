package idem.internal.consumer;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.ByteArrayOutputStream;

/**
 * How far a partition is done.
 *
 * @param nextOffset all before it is done
 * @param lastOffset that of the last record that is done, or null if that is not known
 * @param lastRecord its {@link #fingerprint}, or null with the offset
 */
record Position(long nextOffset, Long lastOffset, byte[] lastRecord) {
    private static final int BYTES_OF_ID = 255;

    /** The timestamp is -1 for a record without one, and the header may be null. */
    static byte[] fingerprint(long timestamp, byte[] idHeader) {
        var bytes = new ByteArrayOutputStream();
        bytes.writeBytes((timestamp + " ").getBytes(US_ASCII));
        if (idHeader != null) {
            bytes.write(idHeader, 0, Math.min(idHeader.length, BYTES_OF_ID));
        }
        return bytes.toByteArray();
    }
}
