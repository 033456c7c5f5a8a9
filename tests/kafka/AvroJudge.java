import io.confluent.kafka.schemaregistry.avro.AvroSchema;
import java.io.ByteArrayOutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Base64;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/** Answers each line of a file: `pair READER WRITER` or `record SCHEMA BASE64`, with tabs between the parts. */
public class AvroJudge {
    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            String[] parts = line.split("\t", -1);
            if (parts[0].equals("pair")) {
                System.out.println(verdict(parts[1], parts[2]));
            } else {
                rewrite(new AvroSchema(parts[1]).rawSchema(), Base64.getDecoder().decode(parts[2]));
            }
        }
    }

    static String verdict(String reads, String writes) {
        AvroSchema reader, writer;
        try {
            reader = new AvroSchema(reads);
            writer = new AvroSchema(writes);
        } catch (RuntimeException refusal) {
            return "invalid";
        }
        return reader.isBackwardCompatible(writer).isEmpty() ? "compatible" : "incompatible";
    }

    /** Reads a record, and prints it in base64 and as Avro's JSON. */
    static void rewrite(Schema schema, byte[] record) throws Exception {
        Object datum = new GenericDatumReader<>(schema).read(null, DecoderFactory.get().binaryDecoder(record, null));
        var writer = new GenericDatumWriter<>(schema);
        var bytes = new ByteArrayOutputStream();
        writer.write(datum, EncoderFactory.get().directBinaryEncoder(bytes, null));
        System.out.print(Base64.getEncoder().encodeToString(bytes.toByteArray()) + "\t");
        bytes.reset();
        var json = EncoderFactory.get().jsonEncoder(schema, bytes);
        writer.write(datum, json);
        json.flush();
        // That encoder writes nothing for a record that has only empty records.
        System.out.write(bytes.size() > 0 ? bytes.toByteArray() : datum.toString().getBytes());
        System.out.println();
    }
}
