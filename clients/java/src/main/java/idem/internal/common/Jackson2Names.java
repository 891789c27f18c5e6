package idem.internal.common;

import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.util.ObjectUtils;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.PropertyName;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.introspect.AccessorNamingStrategy;
import tools.jackson.databind.introspect.Annotated;
import tools.jackson.databind.introspect.AnnotatedClass;
import tools.jackson.databind.introspect.AnnotatedField;
import tools.jackson.databind.introspect.AnnotatedMember;
import tools.jackson.databind.introspect.AnnotatedMethod;
import tools.jackson.databind.introspect.BeanPropertyDefinition;
import tools.jackson.databind.introspect.ClassIntrospector;
import tools.jackson.databind.introspect.DefaultAccessorNamingStrategy;
import tools.jackson.databind.introspect.JacksonAnnotationIntrospector;

/** Lets Jackson 3 read properties and enum constants by the names that Jackson 2 gave them, and by its own. */
final class Jackson2Names extends JacksonAnnotationIntrospector {
    /**
     * Jackson 3 takes neither getxCoord nor get_id for a getter. A method such as settle is still no setter. A
     * builder's methods may have no prefix, and then any name counts.
     */
    static final AccessorNamingStrategy.Provider ACCESSORS = new DefaultAccessorNamingStrategy.Provider()
        .withBaseNameValidator((first, method, offset) -> offset == 0 || !Character.isLowerCase(first)
            || offset + 1 < method.length() && Character.isUpperCase(method.charAt(offset + 1)));

    private static final long serialVersionUID = 1L;
    private static final Pattern ACCESSOR = Pattern.compile("(?:get|is|set)(.*)");
    private static final Pattern INITIALS = Pattern.compile("^\\p{Lu}+");

    /** The names of a property such as that of getIBAN, which is iban to Jackson 2, and IBAN to Jackson 3. */
    private record Names(String inJackson2, String inJackson3) {
        boolean differ() {
            return !inJackson2.equals(inJackson3);
        }

        boolean include(String name) {
            return inJackson2.equals(name) || inJackson3.equals(name);
        }
    }

    private final ObjectMapper writer;

    Jackson2Names(ObjectMapper writer) {
        this.writer = writer;
    }

    /** Jackson 2 wrote a constant's name. Where that is the toString of another constant, the other one wins. */
    @Override
    public void findEnumAliases(MapperConfig<?> config, AnnotatedClass type, Enum<?>[] constants, String[][] aliases) {
        super.findEnumAliases(config, type, constants, aliases);
        String[] annotated = findEnumValues(config, type, constants, new String[constants.length]);
        for (int i = 0; i < constants.length; i++) {
            if (annotated[i] == null) {
                aliases[i] = ObjectUtils.addObjectToArray(aliases[i], constants[i].name());
            }
        }
    }

    @Override
    public List<PropertyName> findPropertyAliases(MapperConfig<?> config, Annotated annotated) {
        List<PropertyName> declared = super.findPropertyAliases(config, annotated);
        if (!(annotated instanceof AnnotatedMember member)) {
            return declared;
        }
        return changedNames(member, nameOf(config, member)).map(names -> {
            List<PropertyName> aliases = new ArrayList<>(Objects.requireNonNullElse(declared, List.of()));
            aliases.add(PropertyName.construct(names.inJackson2()));
            aliases.add(PropertyName.construct(names.inJackson3()));
            return aliases;
        }).orElse(declared);
    }

    /** Jackson sets a private field only if it has its getter's name, so the field iban has to count as IBAN. */
    @Override
    public String findImplicitPropertyName(MapperConfig<?> config, AnnotatedMember member) {
        if (member instanceof AnnotatedField field && !Modifier.isPublic(field.getModifiers())
                && !hasIgnoreMarker(config, field)) {
            return changedNames(field, field.getName()).map(Names::inJackson3).orElse(null);
        }
        // In writing, an annotated getter such as getxCoord goes by its whole name, and so its field does above.
        if (member instanceof AnnotatedMethod method && changedNames(method, method.getName()).isPresent()) {
            return method.getName();
        }
        return super.findImplicitPropertyName(config, member);
    }

    private String nameOf(MapperConfig<?> config, AnnotatedMember member) {
        PropertyName explicit = findNameForDeserialization(config, member);
        if (explicit != null && explicit.hasSimpleName()) {
            return explicit.getSimpleName();
        }
        if (member instanceof AnnotatedMethod method) {
            return nameInJackson2(method);
        }
        return member instanceof AnnotatedField ? member.getName() : super.findImplicitPropertyName(config, member);
    }

    /** Empty also if Jackson 2's name belongs to another property, as with getURL beside getUrl. */
    private Optional<Names> changedNames(AnnotatedMember member, String name) {
        if (name == null || member.getDeclaringClass().isRecord()) {
            return Optional.empty();
        }
        List<BeanPropertyDefinition> written = writtenProperties(member.getDeclaringClass());
        for (BeanPropertyDefinition property : written) {
            if (!property.hasGetter()) {
                continue;
            }
            var names = new Names(nameInJackson2(property.getGetter()), property.getInternalName());
            if (names.differ() && names.include(name)
                    && written.stream().noneMatch(other -> other != property && isNamed(other, names.inJackson2()))) {
                return Optional.of(names);
            }
        }
        return Optional.empty();
    }

    private static boolean isNamed(BeanPropertyDefinition property, String name) {
        return name.equals(property.getName()) || name.equals(property.getInternalName());
    }

    private List<BeanPropertyDefinition> writtenProperties(Class<?> beanClass) {
        ClassIntrospector introspector = writer.serializationConfig().classIntrospectorInstance();
        JavaType type = writer.constructType(beanClass);
        return introspector.introspectForSerialization(type, introspector.introspectClassAnnotations(type))
            .findProperties().stream().filter(BeanPropertyDefinition::couldSerialize).toList();
    }

    private static String nameInJackson2(AnnotatedMethod accessor) {
        Matcher parts = ACCESSOR.matcher(accessor.getName());
        return parts.matches() ? withSmallInitials(parts.group(1)) : accessor.getName();
    }

    /** Jackson 2 turned all capitals that follow an accessor's prefix into small letters. */
    static String withSmallInitials(String name) {
        return INITIALS.matcher(name).replaceFirst(capitals -> capitals.group().toLowerCase(Locale.ROOT));
    }
}
