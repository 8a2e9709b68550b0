// Renews re2j.txt with the RE2/J jar from Kafka's libs:
//
//     java -cp re2j-1.8.jar Judge.java re2j.txt
//
// The file's first line has names, those in ASCII first. Each other line has a verdict, a blank and a pattern. The
// verdict is "refused", or has an "x" for each name that the pattern matches and a "." for each other.

import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

class Judge {
    public static void main(String[] arguments) throws Exception {
        Path file = Path.of(arguments[0]);
        List<String> lines = Files.readAllLines(file);
        String[] names = lines.get(0).split(" ");
        for (int number = 1; number < lines.size(); number++) {
            String pattern = lines.get(number).split(" ", 2)[1];
            lines.set(number, verdict(pattern, names) + " " + pattern);
        }
        Files.write(file, lines);
    }

    static String verdict(String text, String[] names) {
        try {
            Pattern pattern = Pattern.compile(text);
            StringBuilder marks = new StringBuilder();
            for (String name : names) {
                marks.append(pattern.matcher(name).matches() ? 'x' : '.');
            }
            return marks.toString();
        } catch (PatternSyntaxException refusal) {
            return "refused";
        }
    }
}
